//! Decodes an agent's registration. Instances of an app often have the same name, labels and container. Such a description
//! is decoded and stored once, which saves a new leader much time and memory.

use std::cell::RefCell;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::{Arc, Weak};

use prost::encoding::{DecodeContext, decode_key, skip_field};
use prost::{DecodeError, Message as _};
use wire::link::from_agent::Body;
use wire::link::{FromAgent, Reregister};
use wire::v1;

/// Field numbers: `FromAgent.reregister`, `Reregister.tasks`, and `Task.name`.
const REREGISTER: u32 = 2;
const TASKS: u32 = 7;
const NAME: u32 = 1;
/// The fields of `Task` that belong to one instance: its ids, states, resources and statuses.
const INSTANCE_FIELDS: [u32; 8] = [2, 3, 5, 6, 7, 8, 9, 10];

/// Number of descriptions that each thread remembers, and the largest size of one.
const SLOTS: usize = 1024;
const MAX_BYTES: usize = 8 << 10;

#[derive(Clone, Default)]
struct Known {
    encoded: Vec<u8>,
    description: Weak<v1::Task>,
}

thread_local! {
    /// The last description for each hash of a name.
    static KNOWN: RefCell<Vec<Known>> = RefCell::new(vec![Known::default(); SLOTS]);
}

/// Decodes the first message of a link. The tasks of a `Reregister` are returned beside it, still encoded.
pub(crate) fn decode_first(mut bytes: &[u8]) -> Result<(Option<Body>, Vec<&[u8]>), DecodeError> {
    let mut envelope = FromAgent::default();
    let mut tasks = Vec::new();
    while !bytes.is_empty() {
        let outer = Field::next(&mut bytes)?;
        if outer.number != REREGISTER {
            envelope.merge(outer.whole)?;
            continue;
        }
        let mut message = Reregister::default();
        let mut fields = outer.content()?;
        while !fields.is_empty() {
            match Field::next(&mut fields)? {
                field if field.number == TASKS => tasks.push(field.content()?),
                field => message.merge(field.whole)?,
            }
        }
        envelope = message.into();
    }
    Ok((envelope.body, tasks))
}

/// Decodes a task in two parts: its [`INSTANCE_FIELDS`], and its description without secrets.
pub(crate) fn decode_task(mut bytes: &[u8]) -> Result<(v1::Task, Arc<v1::Task>), DecodeError> {
    let mut instance_fields = v1::Task::default();
    let mut name: &[u8] = &[];
    // Without this, decoding the first status would reserve room for four.
    instance_fields.statuses.reserve_exact(1);
    let mut described = Vec::with_capacity(bytes.len());
    while !bytes.is_empty() {
        let field = Field::next(&mut bytes)?;
        if INSTANCE_FIELDS.contains(&field.number) {
            instance_fields.merge(field.whole)?;
        } else {
            described.extend_from_slice(field.whole);
            name = if field.number == NAME { field.whole } else { name };
        }
    }
    Ok((instance_fields, description(name, described)?))
}

/// Returns the description of an earlier task with the same bytes, or else decodes them.
fn description(name: &[u8], encoded: Vec<u8>) -> Result<Arc<v1::Task>, DecodeError> {
    let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(name);
    KNOWN.with_borrow_mut(|slots| {
        let slot = &mut slots[usize::try_from(hash % SLOTS as u64).unwrap_or(0)];
        if slot.encoded == encoded
            && let Some(earlier) = slot.description.upgrade()
        {
            return Ok(earlier);
        }
        let mut task = v1::Task::decode(&encoded[..])?;
        model::secrets::redact_task(&mut task);
        if let Some(labels) = &mut task.labels {
            // Drops the spare capacity.
            labels.labels = labels.labels.split_off(0);
        }
        let description = Arc::new(task);
        if encoded.capacity() <= MAX_BYTES {
            *slot = Known { encoded, description: Arc::downgrade(&description) };
        }
        Ok(description)
    })
}

/// An encoded field of a message.
struct Field<'a> {
    number: u32,
    /// With its key.
    whole: &'a [u8],
    /// Without its key.
    value: &'a [u8],
}

impl<'a> Field<'a> {
    /// Reads the next field without decoding its value, and advances `bytes` past it.
    fn next(bytes: &mut &'a [u8]) -> Result<Field<'a>, DecodeError> {
        let whole = *bytes;
        let (number, kind) = decode_key(bytes)?;
        let value = *bytes;
        skip_field(kind, number, bytes, DecodeContext::default())?;
        let before_rest = |start: &'a [u8]| &start[..start.len() - bytes.len()];
        Ok(Field { number, whole: before_rest(whole), value: before_rest(value) })
    }

    /// The fields of a nested message.
    fn content(mut self) -> Result<&'a [u8], DecodeError> {
        prost::decode_length_delimiter(&mut self.value)?;
        Ok(self.value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn task(id: &str, user: &str) -> v1::Task {
        let label = v1::Label { key: "tier".into(), value: Some("web".into()) };
        v1::Task {
            name: "web".into(),
            task_id: v1::TaskId { value: id.into() },
            framework_id: v1::FrameworkId { value: format!("f-{id}") },
            agent_id: v1::AgentId { value: format!("a-{id}") },
            state: v1::TaskState::TaskRunning.into(),
            resources: vec![v1::Resource { name: id.into(), ..Default::default() }],
            statuses: vec![v1::TaskStatus { message: Some(id.into()), ..Default::default() }],
            status_update_state: Some(v1::TaskState::TaskStarting.into()),
            status_update_uuid: Some(id.to_owned().into()),
            labels: Some(v1::Labels { labels: vec![label] }),
            user: Some(user.into()),
            ..Default::default()
        }
    }

    #[test]
    fn only_equal_descriptions_are_shared() {
        let of = |id, user| decode_task(&task(id, user).encode_to_vec()).unwrap().1;
        let first = of("1", "anna");
        assert!(Arc::ptr_eq(&first, &of("2", "anna")));
        assert_eq!(of("3", "ben").user(), "ben");
        assert_eq!(Arc::strong_count(&first), 1, "a description ends with its last task");
    }

    #[test]
    fn the_parts_of_a_registration_make_up_the_whole() {
        let tasks = vec![task("1", "anna"), task("2", "anna"), task("3", "ben")];
        let message = Reregister { version: "1.12.0".into(), tasks, epoch: 7, ..Default::default() };
        let mut bytes = FromAgent::from(message).encode_to_vec();
        // A field of a later version.
        bytes.extend([0xf8, 0x7f, 1]);
        assert_eq!(crate::fuzzing::registration(&bytes), 3);
        assert_eq!(decode_first(&bytes).unwrap().1.len(), 3);
        for end in 1..bytes.len() - 3 {
            assert!(decode_first(&bytes[..end]).is_err(), "{end}");
        }
    }
}
