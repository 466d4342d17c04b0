//! Parses the text format of resources, as in `--resources=cpus:4;mem(web):1024;ports:[80-80,
//! 31000-32000];disks:{a,b}`.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Amount, Milli, Ranges, Reservation, Resource, ResourceKind, Resources};
use crate::role::Role;

/// Error: a text is not a list of resources.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("'{part}' {why}; expected name:value or name(role):value, such as cpus:4 or ports:[31000-32000]")]
pub struct ParseResourcesError {
    part: String,
    why: String,
}

/// The names of all resources in a text, including those with an amount of zero (`cpus:0`).
///
/// Mesos: a resource that is named in the flag isn't detected automatically.
pub fn names(text: &str) -> BTreeSet<String> {
    let heads = text.split(';').filter_map(|part| part.split_once(':'));
    let bare = heads.map(|(head, _)| head.split_once('(').map_or(head, |(name, _)| name));
    bare.map(|name| name.trim().to_owned()).collect()
}

/// Parses resources separated by `;`. Those without a role get `default_role` (`--default_role`).
///
/// # Errors
/// Names the invalid part, with the reason. The same name with two types of value is refused.
pub fn parse(text: &str, default_role: &Role) -> Result<Resources, ParseResourcesError> {
    let mut resources = Resources::none();
    for part in text.split(';').map(str::trim).filter(|p| !p.is_empty()) {
        let invalid = |why: &str| ParseResourcesError { part: part.to_owned(), why: why.to_owned() };
        let (head, value) = part.split_once(':').ok_or_else(|| invalid("has no ':'"))?;
        let (name, role) = name_and_role(head.trim(), default_role).map_err(|why| invalid(&why))?;
        let resource =
            Resource { name: name.into(), amount: amount(value.trim()).map_err(invalid)?, kind: kind(role) };
        let has_type_conflict = resources.iter().any(|earlier| {
            earlier.name == resource.name
                && std::mem::discriminant(&earlier.amount) != std::mem::discriminant(&resource.amount)
        });
        if has_type_conflict {
            return Err(invalid("has a different value type than an earlier entry"));
        }
        resources.add_one(&resource);
    }
    Ok(resources)
}

/// Parses `name` or `name(role)`.
fn name_and_role<'a>(head: &'a str, default_role: &Role) -> Result<(&'a str, Role), String> {
    let (name, role) = match head.split_once('(') {
        Some((name, rest)) => {
            let role = rest.strip_suffix(')').ok_or("has an unclosed '('")?;
            (name.trim(), Role::new(role.trim()).map_err(|bad| bad.to_string())?)
        }
        None => (head, default_role.clone()),
    };
    if name.is_empty() { Err("has no name".to_owned()) } else { Ok((name, role)) }
}

/// The kind of a resource that is statically reserved for `role`, or unreserved if that is `*`.
fn kind(role: Role) -> Arc<ResourceKind> {
    if role == Role::star() {
        return Arc::default();
    }
    let reservation = Reservation { dynamic: false, role, principal: None, labels: None };
    Arc::new(ResourceKind { reservations: vec![reservation], ..ResourceKind::default() })
}

/// Parses one value: a number, `[a-b, c-d]` or `{x, y}`.
fn amount(text: &str) -> Result<Amount, &'static str> {
    if let Some(inner) = text.strip_prefix('[') {
        let inner = inner.strip_suffix(']').ok_or("has an unclosed '['")?;
        return ranges(inner).map(Amount::Ranges);
    }
    if let Some(inner) = text.strip_prefix('{') {
        let inner = inner.strip_suffix('}').ok_or("has an unclosed '{'")?;
        let items: BTreeSet<String> =
            inner.split(',').map(str::trim).filter(|i| !i.is_empty()).map(str::to_owned).collect();
        return Ok(Amount::Set(items));
    }
    let number: f64 = text.parse().map_err(|_| "has a value that is not a number")?;
    match Milli::from_f64(number) {
        Some(amount) if amount >= Milli::ZERO => Ok(Amount::Scalar(amount)),
        _ => Err("has a value that is negative or too large"),
    }
}

/// Parses the text between the brackets of `[1-5, 7]`.
fn ranges(inner: &str) -> Result<Ranges, &'static str> {
    let mut pairs = Vec::new();
    for part in inner.split(',').map(str::trim).filter(|p| !p.is_empty()) {
        let (begin, end) = part.split_once('-').unwrap_or((part, part));
        let number = |text: &str| text.trim().parse::<u64>().map_err(|_| "has a range that is not a-b");
        let (begin, end) = (number(begin)?, number(end)?);
        if begin > end {
            return Err("has a range that ends before it begins");
        }
        pairs.push((begin, end));
    }
    Ok(Ranges::from_pairs(pairs))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resource_strings_are_parsed() {
        let check = |text: &str, expect: &str| {
            assert_eq!(
                parse(text, &Role::star()).map_or_else(|e| e.to_string(), |r| r.to_string()),
                expect,
                "{text}"
            );
        };
        check("cpus:4;mem:1024", "cpus:4; mem:1024");
        check("ports:[80-80, 31000-32000]", "ports:[80-80, 31000-32000]");
        check("ports:[10-20,15-30,31-40,7]", "ports:[7-7, 10-40]");
        check(" disks : {b, a} ; ", "disks:{a, b}");
        check("cpus(web):2;cpus:1;cpus:1.5", "cpus(web):2; cpus:2.5");
        check("", "");
        let tail = "; expected name:value or name(role):value, such as cpus:4 or ports:[31000-32000]";
        check("cpus", &format!("'cpus' has no ':'{tail}"));
        check("cpus:x", &format!("'cpus:x' has a value that is not a number{tail}"));
        check("cpus:-1", &format!("'cpus:-1' has a value that is negative or too large{tail}"));
        check("ports:[5-3]", &format!("'ports:[5-3]' has a range that ends before it begins{tail}"));
        check(
            "cpus:1;cpus:[1-2]",
            &format!("'cpus:[1-2]' has a different value type than an earlier entry{tail}"),
        );
        assert_eq!(parse("mem:1", &Role::new("ops").unwrap()).unwrap().to_string(), "mem(ops):1");
    }

    #[test]
    fn resource_names_include_those_with_zero_amounts() {
        let names = names("cpus:0; mem (web):1;junk;ports:[1-2]");
        assert_eq!(names.into_iter().collect::<Vec<_>>(), ["cpus", "mem", "ports"]);
    }

    use proptest::prelude::*;

    /// One resource as text, with blanks as users may write them.
    fn part() -> impl Strategy<Value = String> {
        let name = "[a-z]{1,6}";
        let role =
            prop_oneof![Just(String::new()), "[a-z]{1,4}(/[a-z]{1,3})?".prop_map(|role| format!("({role})"))];
        let scalar = (0u32..1_000_000).prop_map(|milli| format!("{}.{:03}", milli / 1000, milli % 1000));
        let range = (0u64..70_000, 0u64..100).prop_map(|(begin, more)| format!("{begin}-{}", begin + more));
        let ranges = prop::collection::vec(range, 1..5).prop_map(|all| format!("[{}]", all.join(", ")));
        let set =
            prop::collection::vec("[a-z0-9]{1,4}", 1..5).prop_map(|all| format!("{{{}}}", all.join(",")));
        (name, role, prop_oneof![scalar, ranges, set], "[ ]{0,2}").prop_map(|(name, role, value, blank)| {
            format!("{blank}{name}{role}{blank}:{blank}{value}{blank}")
        })
    }

    proptest! {
        #[test]
        fn printed_resources_parse_back(parts in prop::collection::vec(part(), 0..6)) {
            // A text is refused only if it has the same name with two types of value.
            if let Ok(read) = parse(&parts.join(";"), &Role::star()) {
                prop_assert_eq!(&parse(&read.to_string(), &Role::star()).unwrap(), &read);
                let wire = Resources::from_wire(&read.to_wire()).unwrap();
                prop_assert_eq!(wire, read);
            } else {
                prop_assert!(parts.len() > 1);
            }
        }

        #[test]
        fn parser_never_panics(text in "[a-z0-9:;,(){}\\[\\]. \\-]{0,80}", any in ".{0,60}") {
            let _ = parse(&text, &Role::star());
            let _ = parse(&any, &Role::star());
            let _ = names(&any);
        }
    }
}
