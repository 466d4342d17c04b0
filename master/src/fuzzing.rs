//! Entry points for fuzz targets: parsing of an exported registry, and of an agent's registration. Not part of the public
//! interface.

use prost::Message as _;
use wire::link::from_agent::Body;
use wire::link::{FromAgent, Reregister};
use wire::v1::Task;

use crate::registry::{from_text, to_text};
use crate::service::shared_descriptions::{decode_first, decode_task};

/// Returns whether a text is a valid registry. Also checks that writing and parsing it again gives the same text
/// (omitted defaults are written).
pub fn registry(text: &str) -> bool {
    let Ok(contents) = from_text(text) else { return false };
    let written = to_text(&contents);
    assert_eq!(from_text(&written).map(|again| to_text(&again)).as_ref(), Ok(&written));
    true
}

/// Checks that decoding a registration in parts gives the same as decoding it at once. Returns its number of tasks.
pub fn registration(bytes: &[u8]) -> usize {
    if let Ok((_, tasks)) = decode_first(bytes) {
        tasks.into_iter().for_each(|task| drop(decode_task(task)));
    }
    let Ok(FromAgent { body: Some(Body::Reregister(mut whole)) }) = FromAgent::decode(bytes) else {
        return 0;
    };
    let bytes = FromAgent::from(whole.clone()).encode_to_vec();
    let Ok((Some(Body::Reregister(rest)), tasks)) = decode_first(&bytes) else { panic!("{whole:?}") };
    let join = |task| {
        let (instance_fields, description) = decode_task(task).ok()?;
        let mut task = Task::clone(&description);
        task.merge(&instance_fields.encode_to_vec()[..]).ok()?;
        // Required fields are always encoded, so the empty name has replaced the real one.
        Some(Task { name: description.name.clone(), ..task })
    };
    let joined = Reregister { tasks: tasks.into_iter().filter_map(join).collect(), ..rest };
    whole.tasks.iter_mut().for_each(model::secrets::redact_task);
    // As bytes, since a number may be NaN.
    assert_eq!(joined.encode_to_vec(), whole.encode_to_vec());
    whole.tasks.len()
}
