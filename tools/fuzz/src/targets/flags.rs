//! Values that operators type: resources, attributes, and flags with JSON.

use model::flags::{Flag, FlagGroup as _, FlagValue as _, FlagValues};
use model::{Milli, Resources, Role, attributes as model_attributes, resources as model_resources};
use wire::{json, v1};

/// Resources as text or as a JSON array. A NUL byte separates two of them, which are added.
pub(crate) fn resources(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let mut parts = text.splitn(2, '\0').map(read);
    let (Some(Some(first)), second) = (parts.next(), parts.next().flatten().unwrap_or_default()) else {
        return;
    };
    assert_round_trip(&first);
    let mut sum = first.clone();
    sum.add(&second);
    assert!(sum.contains(&first) && sum.contains(&second), "{first} and {second} make {sum}");
    assert!(sum.try_subtract(&second), "{second} is in {sum}");
    // Ranges and sets are merged, so the subtraction also removes elements that both had.
    assert!(first.contains(&sum), "{sum} is left of {first}");
    assert_eq!(
        sum.quantities().get("cpus"),
        first.quantities().get("cpus").filter(|left| **left > Milli::ZERO)
    );
}

fn read(text: &str) -> Option<Resources> {
    if text.starts_with('[') {
        let list = json::list_from_slice::<v1::Resource>(text.as_bytes()).ok()?;
        return Resources::from_wire(&list).ok();
    }
    let read = model_resources::parse(text, &Role::star()).ok()?;
    let written = read.to_string();
    let again = model_resources::parse(&written, &Role::star());
    assert_eq!(again.as_ref().ok(), Some(&read), "{written:?} is read again");
    let _ = model_resources::names(text);
    Some(read)
}

fn assert_round_trip(resources: &Resources) {
    let wire = resources.to_wire();
    // A double has no thousandths of larger amounts.
    if wire.iter().any(|resource| resource.scalar.is_some_and(|amount| amount.value > 1e12)) {
        return;
    }
    assert_eq!(Resources::from_wire(&wire).as_ref().ok(), Some(resources), "{wire:?}");
}

pub(crate) fn attributes(data: &[u8]) {
    let Ok(all) = model_attributes::parse(&String::from_utf8_lossy(data)) else { return };
    for attribute in all {
        let text = json::to_vec(&attribute);
        let again: v1::Attribute = json::from_slice(&text).expect("an attribute has a JSON form");
        assert_eq!(json::to_vec(&again), text);
    }
}

/// Parses lines of `name=value`, and reads each value as every type.
fn values(table: &[Flag], data: &[u8]) -> FlagValues {
    let mut values = FlagValues::defaults(table);
    for line in String::from_utf8_lossy(data).split('\n').take(64) {
        let Some((name, value)) = line.split_once('=') else { continue };
        // Unknown flags are refused before this point.
        let Some(flag) = table.iter().find(|flag| flag.name == name) else { continue };
        values.set(flag.name, value);
        let _ = (bool::parse(value), f64::parse(value));
        if let Ok(time) = model::time::parse_duration(value) {
            let written = model::time::format_duration(time);
            let again = model::time::parse_duration(&written).expect("a written duration is read");
            // The value passes through a double, which has fewer digits than a week in nanoseconds.
            assert!(again.abs_diff(time).as_secs_f64() <= time.as_secs_f64() * 1e-12, "{written}");
        }
        if let Some(bytes) = model::size::parse_bytes(value) {
            assert_eq!(model::size::parse_bytes(&model::size::format_bytes(bytes)), Some(bytes));
        }
    }
    values
}

pub(crate) fn agent(data: &[u8]) {
    let values = values(agent::Flags::table(), data);
    if let Err(error) = agent::Config::from_flags(&values) {
        assert!(values.text(&error.flag).is_none_or(|_| !error.why.is_empty()));
    }
}

pub(crate) fn master(data: &[u8]) {
    let values = values(master::Flags::table(), data);
    if let Err(error) = master::Config::from_flags(&values) {
        assert!(!error.why.is_empty());
    }
}

/// A seccomp profile. It is refused with a reason, or compiles to a program that the kernel would accept.
pub(crate) fn seccomp(data: &[u8]) {
    if let Ok(json) = marathon::api::schema::read_body(data) {
        runtime::fuzzing::seccomp_profile(json);
    }
}
