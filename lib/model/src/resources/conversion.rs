//! Operations on reservations and volumes as conversions: each takes resources away and gives the same quantity of
//! another kind. Master and agent compute them with the same code.

use wire::v1;
use wire::v1::offer::Operation;
use wire::v1::offer::operation::Type;

use super::{Amount, Milli, Resource, Resources};
use crate::role::Role;

/// One step of an operation.
#[derive(Clone, Debug, PartialEq)]
pub struct Conversion {
    /// Resources that the step needs and removes.
    pub taken: Resources,
    /// Resources that the step adds.
    pub given: Resources,
}

/// All resource messages of an operation on reservations or volumes; none for other operations, and if the field of its
/// type is missing.
pub fn resources_of_operation(operation: &mut Operation) -> Option<Vec<&mut v1::Resource>> {
    Some(match operation.r#type() {
        Type::Reserve => {
            let reserve = operation.reserve.as_mut()?;
            reserve.resources.iter_mut().chain(&mut reserve.source).collect()
        }
        Type::Unreserve => operation.unreserve.as_mut()?.resources.iter_mut().collect(),
        Type::Create => operation.create.as_mut()?.volumes.iter_mut().collect(),
        Type::Destroy => operation.destroy.as_mut()?.volumes.iter_mut().collect(),
        Type::GrowVolume => {
            let grow = operation.grow_volume.as_mut()?;
            vec![&mut grow.volume, &mut grow.addition]
        }
        Type::ShrinkVolume => vec![&mut operation.shrink_volume.as_mut()?.volume],
        Type::Unknown | Type::Launch | Type::LaunchGroup | Type::CreateDisk | Type::DestroyDisk => {
            return None;
        }
    })
}

impl Conversion {
    fn new(
        taken: impl IntoIterator<Item = Resource>,
        given: impl IntoIterator<Item = Resource>,
    ) -> Conversion {
        Conversion { taken: taken.into_iter().collect(), given: given.into_iter().collect() }
    }

    /// The steps of an operation, with resources that are allocated to `role` or unallocated.
    ///
    /// # Errors
    /// The operation isn't one on reservations or volumes, has an invalid resource, or would change the resources that
    /// the agent has by its flags.
    pub fn of(operation: &Operation, role: Option<&Role>) -> Result<Vec<Conversion>, String> {
        let resources = resources_of_operation(&mut operation.clone())
            .ok_or_else(|| format!("{} is not an operation on resources", operation.r#type().as_str_name()))?
            .into_iter()
            .map(|message| Ok(Resource::from_wire(message)?.allocated_to(role)))
            .collect::<Result<Vec<Resource>, super::BadResource>>();
        let steps = steps(operation, resources.map_err(|bad| bad.to_string())?);
        let configured =
            |resources: &Resources| resources.iter().cloned().map(Resource::as_configured).collect();
        let keeps_total = |step: &Conversion| {
            let (taken, given): (Resources, Resources) = (configured(&step.taken), configured(&step.given));
            taken == given
        };
        match steps.iter().find(|step| !keeps_total(step)) {
            Some(step) => Err(format!(
                "{} can't become {}: static reservations, disks and amounts are set by the agent's flags",
                step.taken.mesos_text(),
                step.given.mesos_text()
            )),
            None => Ok(steps),
        }
    }
}

/// Splits an operation into conversions. `resources` are in the order of [`resources_of_operation`].
fn steps(operation: &Operation, mut resources: Vec<Resource>) -> Vec<Conversion> {
    let with_size =
        |volume: &Resource, size: Milli| Resource { amount: Amount::Scalar(size), ..volume.clone() };
    let reserve = operation.reserve.as_ref().filter(|reserve| !reserve.source.is_empty());

    match (operation.r#type(), reserve, resources.as_slice()) {
        (Type::Reserve, Some(reserve), _) => {
            let source = resources.split_off(reserve.resources.len());
            // A RESERVE with `source` changes an existing reservation in a single step.
            vec![Conversion::new(source, resources)]
        }
        (Type::GrowVolume, _, [volume, addition]) => {
            let grown = with_size(volume, volume.size() + addition.size());
            vec![Conversion::new(resources, [grown])]
        }
        (Type::ShrinkVolume, _, [volume]) => {
            let subtract =
                operation.shrink_volume.as_ref().and_then(|shrink| Milli::from_f64(shrink.subtract.value));
            let subtract = subtract.unwrap_or_default();
            let given =
                [with_size(volume, volume.size() - subtract), with_size(volume, subtract).without_volume()];
            vec![Conversion::new(resources, given)]
        }
        (kind, ..) => {
            let step = |resource: Resource| match kind {
                Type::Reserve => Conversion::new([resource.clone().without_last_reservation()], [resource]),
                Type::Unreserve => Conversion::new([resource.clone()], [resource.without_last_reservation()]),
                Type::Create => Conversion::new([resource.clone().without_volume()], [resource]),
                // DESTROY.
                _ => Conversion::new([resource.clone()], [resource.without_volume()]),
            };
            resources.into_iter().map(step).collect()
        }
    }
}

impl Resources {
    /// The resources after all steps of an operation.
    ///
    /// # Errors
    /// A step needs resources that aren't there. The message is the same as in Mesos.
    pub fn converted(&self, steps: &[Conversion]) -> Result<Resources, String> {
        let mut result = self.clone();
        for Conversion { taken, given } in steps {
            if !result.try_subtract(taken) {
                return Err(format!("{} does not contain {}", result.mesos_text(), taken.mesos_text()));
            }
            result.add(given);
        }
        Ok(result)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resources::parse;

    const RESERVED: &str = r#""reservations":[{"type":"DYNAMIC","role":"db"}]"#;
    const MOUNT: &str = r#""source":{"type":"MOUNT","mount":{"root":"/mnt"}}"#;

    fn disk(size: u32, more: &str) -> String {
        format!(r#"{{"name":"disk","type":"SCALAR","scalar":{{"value":{size}}},{more}}}"#)
    }

    fn volume(size: u32, path: &str) -> String {
        let info =
            format!(r#""persistence":{{"id":"v"}},"volume":{{"mode":"RW","container_path":"{path}"}}"#);
        disk(size, &format!(r#"{RESERVED},"disk":{{{info}}}"#))
    }

    fn read(message: &str) -> Resources {
        Resources::from_wire(&[wire::json::from_slice(message.as_bytes()).unwrap()]).unwrap()
    }

    fn apply(total: &Resources, kind: &str, body: &str) -> Result<Resources, String> {
        let text = format!(r#"{{"type":"{kind}","{}":{{{body}}}}}"#, kind.to_lowercase());
        total.converted(&Conversion::of(&wire::json::from_slice(text.as_bytes()).unwrap(), None)?)
    }

    #[test]
    fn a_volume_is_created_resized_and_destroyed() {
        let configured = parse("disk:100", &Role::star()).unwrap();
        let mut total = configured.clone();
        for (kind, body, expected) in [
            ("RESERVE", format!(r#""resources":[{}]"#, disk(60, RESERVED)), "disk:40; disk(db):60"),
            ("CREATE", format!(r#""volumes":[{}]"#, volume(50, "a")), "disk:40; disk(db):10; disk(db)[v]:50"),
            (
                "GROW_VOLUME",
                format!(r#""volume":{},"addition":{}"#, volume(50, "b"), disk(10, RESERVED)),
                "disk:40; disk(db)[v]:60",
            ),
            (
                "SHRINK_VOLUME",
                format!(r#""volume":{},"subtract":{{"value":5}}"#, volume(60, "a")),
                "disk:40; disk(db)[v]:55; disk(db):5",
            ),
            ("DESTROY", format!(r#""volumes":[{}]"#, volume(55, "c")), "disk:40; disk(db):60"),
            ("UNRESERVE", format!(r#""resources":[{}]"#, disk(60, RESERVED)), "disk:100"),
        ] {
            total = apply(&total, kind, &body).unwrap();
            assert_eq!(total.to_string(), expected);
            let checkpointed = total.filter(Resource::is_checkpointed);
            assert_eq!(configured.with_checkpointed(&checkpointed), Ok(total.clone()));
        }
        assert!(configured.with_checkpointed(&read(&volume(101, "a"))).is_err());
    }

    #[test]
    fn volumes_and_mount_disks_are_indivisible() {
        let why = apply(&read(&volume(50, "a")), "DESTROY", &format!(r#""volumes":[{}]"#, volume(20, "a")));
        assert!(why.unwrap_err().ends_with("not contain disk(reservations: [(DYNAMIC,db)])[v:a]:20"));
        let mount = |size| read(&disk(size, &format!(r#""disk":{{{MOUNT}}}"#)));
        let mut have = mount(500);
        assert!(have.contains(&mount(500)) && !have.contains(&mount(499)));
        have.subtract_up_to(&mount(1));
        assert_eq!(have, mount(500));
    }

    #[test]
    fn a_static_reservation_is_never_converted() {
        let fixed = disk(10, r#""role":"web""#);
        let body = format!(r#""source":[{fixed}],"resources":[{}]"#, disk(10, RESERVED));
        assert!(apply(&read(&fixed), "RESERVE", &body).unwrap_err().contains("set by the agent's flags"));
    }

    #[test]
    fn shared_volume_copies_are_counted_but_their_size_only_once() {
        let shared = read(&volume(50, "a").replacen('{', r#"{"shared":{},"#, 1));
        let mut used = shared.clone();
        used.add(&shared);
        used.add(&parse("cpus:1", &Role::star()).unwrap());
        assert_eq!((used.to_string().as_str(), used.to_wire().len()), ("disk(db)[v]:50; cpus:1", 2));
        assert_eq!(used.scalar("disk"), shared.scalar("disk"));
        assert!(used != used.without_copies() && !used.without_copies().contains(&used));
        assert!(used.try_subtract(&shared) && used.try_subtract(&shared) && !used.try_subtract(&shared));
    }
}
