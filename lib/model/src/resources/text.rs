//! Text of resources in Mesos' format, for the messages of refused calls and tasks.

use wire::v1;
use wire::v1::resource::disk_info::source;
use wire::v1::resource::{DiskInfo, ReservationInfo};
use wire::v1::value::Type;

use super::{Amount, Milli, Resource, Resources};

impl Resources {
    /// Formats resources: `cpus(allocated: web)(reservations: [(DYNAMIC,web,ops)]):2; mem(allocated: web):64`. Mesos:
    /// ranges and sets come before scalars.
    pub fn mesos_text(&self) -> String {
        if self.is_empty() {
            return "{}".to_owned();
        }
        let (scalars, others): (Vec<&Resource>, Vec<&Resource>) =
            self.iter().partition(|resource| matches!(resource.amount, Amount::Scalar(_)));
        others.into_iter().chain(scalars).map(Resource::mesos_text).collect::<Vec<_>>().join("; ")
    }
}

impl Resource {
    /// Formats the resource as [`Resources::mesos_text`] does.
    pub fn mesos_text(&self) -> String {
        message_text(&self.to_wire())
    }
}

/// Formats a resource message, which may be invalid. Control characters are escaped.
pub fn message_text(message: &v1::Resource) -> String {
    let mut text = message.name.clone();
    if let Some(allocation) = &message.allocation_info {
        text += &format!("(allocated: {})", allocation.role());
    }
    if !message.reservations.is_empty() {
        let reservations: Vec<String> = message.reservations.iter().map(reservation).collect();
        text += &format!("(reservations: [{}])", reservations.join(","));
    }
    if let Some(info) = &message.disk {
        text += &format!("[{}]", disk(info));
    }
    if message.revocable.is_some() {
        text += "{REV}";
    }
    if message.shared.is_some() {
        text += "<SHARED>";
    }
    let escape = |c: char| if c.is_control() { c.escape_default().to_string() } else { c.to_string() };
    format!("{text}:{}", value(message)).chars().map(escape).collect()
}

fn value(message: &v1::Resource) -> String {
    match message.r#type() {
        Type::Scalar => {
            let value = message.scalar.map_or(0.0, |scalar| scalar.value);
            Milli::from_f64(value).map_or_else(|| format!("{value:e}"), |amount| amount.to_string())
        }
        Type::Ranges => {
            let ranges = message.ranges.iter().flat_map(|ranges| &ranges.range);
            let ranges: Vec<String> = ranges.map(|range| format!("{}-{}", range.begin, range.end)).collect();
            format!("[{}]", ranges.join(", "))
        }
        Type::Set => {
            format!("{{{}}}", message.set.as_ref().map(|set| set.item.join(", ")).unwrap_or_default())
        }
        Type::Text => String::new(),
    }
}

fn reservation(info: &ReservationInfo) -> String {
    let mut parts = vec![info.r#type().as_str_name().to_owned(), info.role().to_owned()];
    parts.extend(info.principal.clone());
    parts.extend(info.labels.as_ref().map(labels));
    format!("({})", parts.join(","))
}

pub(super) fn labels(labels: &v1::Labels) -> String {
    let label = |label: &v1::Label| match &label.value {
        Some(value) => format!("{}: {value}", label.key),
        None => label.key.clone(),
    };
    format!("{{{}}}", labels.labels.iter().map(label).collect::<Vec<_>>().join(", "))
}

/// Formats a disk as `SOURCE:root,id:host_path:container_path:mode`, without the parts that it lacks.
fn disk(info: &DiskInfo) -> String {
    let source = info.source.iter().map(|source| {
        let root = match source.r#type() {
            source::Type::Mount => source.mount.as_ref().and_then(|mount| mount.root.as_ref()),
            _ => source.path.as_ref().and_then(|path| path.root.as_ref()),
        };
        let kind = source.r#type().as_str_name();
        root.map_or_else(|| kind.to_owned(), |root| format!("{kind}:{root}"))
    });
    let id = info.persistence.iter().map(|persistence| persistence.id.clone());
    let names = source.chain(id).collect::<Vec<_>>().join(",");
    let Some(volume) = &info.volume else { return names };
    match &volume.host_path {
        Some(host) => {
            let mode = volume.mode().as_str_name().to_lowercase();
            format!("{names}:{host}:{}:{mode}", volume.container_path)
        }
        None => format!("{names}:{}", volume.container_path),
    }
}
