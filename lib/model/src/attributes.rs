//! Parses and formats attributes of agents, as in `--attributes=rack:r1;zone:a;level:3;ports:[1-5]`.

use wire::InvalidInput;
use wire::v1;
use wire::v1::value::{Scalar, Text, Type};

use crate::resources::{Amount, Ranges, parse as parse_resources};
use crate::role::Role;

/// Parses attributes separated by `;` or line ends: a number is a scalar, `[a-b]` ranges, `{a,b}` a set, anything else
/// text. Mesos (`values::parse`): blanks are removed from values, and a value that begins with a minus is text.
///
/// # Errors
/// Names the part that is no `name:value`, or whose brackets have invalid content.
pub fn parse(text: &str) -> Result<Vec<v1::Attribute>, InvalidInput> {
    let parts = text.split([';', '\n']).map(str::trim).filter(|p| !p.is_empty());
    parts.map(|part| Ok(parse_attribute(part)?)).collect()
}

fn parse_attribute(part: &str) -> Result<v1::Attribute, String> {
    let syntax_error = || format!("'{part}' is not a valid attribute; expected name:value such as rack:r1");
    let (name, value) = part.split_once(':').ok_or_else(syntax_error)?;
    let (name, value) = (name.trim(), value.replace([' ', '\t', '\r'], ""));
    if name.is_empty() || value.is_empty() {
        return Err(syntax_error());
    }

    let mut attribute = v1::Attribute { name: name.to_owned(), ..Default::default() };
    if value.starts_with(['[', '{']) {
        // Ranges and sets have the syntax of resources, so the value is parsed as a resource with a dummy name.
        let parsed = parse_resources(&format!("x:{value}"), &Role::star()).unwrap_or_default().to_wire();
        let resource = parsed.into_iter().next().ok_or_else(|| {
            format!("'{part}' is not a valid attribute; expected ranges such as [1-5,7-9], or a set such as {{a,b}}")
        })?;
        attribute.r#type = resource.r#type;
        attribute.ranges = resource.ranges;
        attribute.set = resource.set;
    } else if let Some(number) = number(&value) {
        attribute.set_type(Type::Scalar);
        attribute.scalar = Some(Scalar { value: number });
    } else {
        attribute.set_type(Type::Text);
        attribute.text = Some(Text { value });
    }
    Ok(attribute)
}

/// Parses a number; `nan` and `inf` are texts.
fn number(text: &str) -> Option<f64> {
    let starts_like_number = text.starts_with(|c: char| c.is_ascii_digit() || matches!(c, '+' | '.'));
    text.parse::<f64>().ok().filter(|number| starts_like_number && number.is_finite())
}

/// Value of an attribute as text, in the format of `--attributes`; none if it has no value.
pub fn attribute_text(attribute: &v1::Attribute) -> Option<String> {
    if let Some(scalar) = &attribute.scalar {
        Some(scalar.value.to_string())
    } else if let Some(ranges) = &attribute.ranges {
        let pairs = ranges.range.iter().map(|range| (range.begin, range.end)).collect();
        Some(Amount::Ranges(Ranges::from_pairs(pairs)).to_string())
    } else if let Some(set) = &attribute.set {
        Some(Amount::Set(set.item.iter().cloned().collect()).to_string())
    } else {
        attribute.text.as_ref().map(|text| text.value.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_of_every_type_are_read() {
        let all = parse("rack:r1;level:3;range:[1-5];url:http://x\n low : -2.5 ;set:{b, a};odd:1.2.3;n:nan;team:blue green")
            .unwrap();
        let types: Vec<&str> = all.iter().map(|a| a.r#type().as_str_name()).collect();
        assert_eq!(types, ["TEXT", "SCALAR", "RANGES", "TEXT", "TEXT", "SET", "TEXT", "TEXT", "TEXT"]);
        assert_eq!(all[0].text.as_ref().unwrap().value, "r1");
        assert_eq!(all[1].scalar.as_ref().unwrap().value, 3.0);
        assert_eq!(all[2].ranges.as_ref().unwrap().range[0].end, 5);
        assert_eq!(all[3].text.as_ref().unwrap().value, "http://x");
        assert_eq!((all[4].name.as_str(), &*all[4].text.as_ref().unwrap().value), ("low", "-2.5"));
        assert_eq!(all[8].text.as_ref().unwrap().value, "bluegreen");
        assert_eq!(all[5].set.as_ref().unwrap().item, ["a", "b"]);
    }

    #[test]
    fn invalid_attributes_are_rejected() {
        for bad in ["rack", ":x", "rack:", "a:[1", "a:{x", "a:[5-3]", "a:[]"] {
            assert!(
                parse(bad).unwrap_err().to_string().contains("is not a valid attribute; expected"),
                "{bad}"
            );
        }
    }
}
