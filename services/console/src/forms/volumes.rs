//! Form fields for volumes. Each kind has its own section, but all are entries of `container.volumes`.

use api::definition::{self, Container, Volume};

use super::fields::{Field, Kind, Section};
use super::values::{Typed, Values};

const INSIDE: Field = Field::line("inside", "Path in the container");
const MODE: Field =
    Field::new("mode", "Access", Kind::Choice(&[("RW", "Read and write"), ("RO", "Read only")]));

pub const NAMED: Section = Section {
    legend: "Named volumes",
    hint: "Directories on an agent that tasks find by name, such as data. They are kept when the apps that \
         use them are deleted.",
    rows: &[&[Field::line("name", "Name"), INSIDE, MODE]],
    list: Some(("named", "named volume")),
};
pub const PERSISTENT: Section = Section {
    legend: "Persistent volumes",
    hint: "Each instance gets its own, and stays on that agent. After the app is created they can grow, but can't be \
           added or removed. Without a path, a volume is among the instance's files under its name.",
    rows: &[&[Field::line("name", "Name"), INSIDE, Field::line("size", "Size, MiB")]],
    list: Some(("persistent", "persistent volume")),
};
pub const HOST: Section = Section {
    legend: "Host directories",
    hint: "",
    rows: &[&[Field::line("host", "Path on the host"), INSIDE, MODE]],
    list: Some(("volumes", "directory")),
};

/// A section in which each row is one entry: its list, the input with the source, and where that is in an entry.
struct Mounts {
    list: &'static str,
    source: &'static str,
    field: fn(&mut Volume) -> &mut definition::Field<String>,
}

const NAMED_MOUNTS: Mounts =
    Mounts { list: "named", source: "name", field: |volume| &mut volume.external.edit().name };
const HOST_MOUNTS: Mounts = Mounts { list: "volumes", source: "host", field: |volume| &mut volume.host_path };

/// The positions of the entries of each section. Secrets and images are in none.
#[derive(Default)]
struct Positions {
    named: Vec<usize>,
    host: Vec<usize>,
    persistent: Vec<PersistentPosition>,
}

/// The positions of the entries of one persistent volume.
struct PersistentPosition {
    volume: usize,
    /// Marathon: a second entry, with the volume's name as its `hostPath`, mounts it outside the sandbox.
    mount: Option<usize>,
}

impl Positions {
    /// Sorts the indexes of `volumes` into the form's sections.
    fn of(volumes: &[Volume]) -> Positions {
        let mut positions = Positions::default();
        for (index, volume) in volumes.iter().enumerate() {
            if let Some(name) = volume.persistent_name() {
                let mount = volumes.iter().position(|other| other.host_path == name.into());
                positions.persistent.push(PersistentPosition { volume: index, mount });
            } else if volume.external.get().is_some() {
                positions.named.push(index);
            } else if !volume.secret.is_set() && !volume.image.is_set() {
                positions.host.push(index);
            }
        }
        // The entry that mounts a persistent volume looks like a host directory, but belongs to that volume's row.
        positions.host.retain(|index| positions.persistent.iter().all(|row| row.mount != Some(*index)));
        positions
    }
}

pub fn read(volumes: &[Volume], values: &mut Values) {
    let positions = Positions::of(volumes);
    read_mounts(volumes, &NAMED_MOUNTS, &positions.named, values);
    read_mounts(volumes, &HOST_MOUNTS, &positions.host, values);
    read_persistent(volumes, &positions.persistent, values);
}

fn read_mounts(volumes: &[Volume], mounts: &Mounts, positions: &[usize], values: &mut Values) {
    for (row, at) in positions.iter().enumerate() {
        // The volume is cloned because `Mounts::field` needs mutable access.
        let mut volume = volumes[*at].clone();
        let input = |name: &str| format!("{}.{row}.{name}", mounts.list);
        values.set(input(mounts.source), (mounts.field)(&mut volume).text());
        values.set(input("inside"), volume.container_path.text());
        values.set(input("mode"), volume.mode.text());
    }
}

fn read_persistent(volumes: &[Volume], positions: &[PersistentPosition], values: &mut Values) {
    for (row, position) in positions.iter().enumerate() {
        let volume = &volumes[position.volume];
        let inside = position.mount.map(|at| volumes[at].container_path.text());
        let size = volume.persistent.get().map(|persistent| persistent.size.text());

        values.set(format!("persistent.{row}.name"), volume.container_path.text());
        values.set(format!("persistent.{row}.inside"), inside.unwrap_or_default());
        values.set(format!("persistent.{row}.size"), size.unwrap_or_default());
    }
}

/// The entries while they are edited. They keep their order, since reordering them would restart the instances.
struct Entries<'a> {
    old: &'a [Volume],
    new: Vec<Option<Volume>>,
}

impl Entries<'_> {
    /// Restores the entry at a position, or appends one.
    fn keep(&mut self, position: Option<usize>) -> &mut Volume {
        let Some(position) = position else {
            self.new.push(None);
            let last = self.new.len() - 1;
            return self.new[last].insert(Volume { mode: "RW".into(), ..Volume::default() });
        };
        self.new[position].insert(self.old[position].clone())
    }

    fn write_mounts(&mut self, typed: &Typed<'_>, mounts: &Mounts, positions: &[usize]) {
        // Clear the section's entries, then restore those whose rows were submitted.
        positions.iter().for_each(|at| self.new[*at] = None);
        for item in typed.items(mounts.list, [mounts.source, "inside"]) {
            let at = positions.get(item.at).copied();
            let volume = self.keep(at);
            let input = |name: &str| format!("{}.{}.{name}", mounts.list, item.at);
            typed.write_text(&input(mounts.source), (mounts.field)(volume));
            typed.write_text(&input("inside"), &mut volume.container_path);
            typed.write_text(&input("mode"), &mut volume.mode);
        }
    }

    fn write_persistent(
        &mut self,
        typed: &Typed<'_>,
        positions: &[PersistentPosition],
    ) -> Result<(), String> {
        const NAMES: [&str; 3] = ["name", "inside", "size"];
        if !typed.is_changed("persistent", NAMES) {
            return Ok(());
        }

        // Clear the section's entries, then restore those whose rows were submitted.
        for position in positions {
            self.new[position.volume] = None;
            if let Some(mount) = position.mount {
                self.new[mount] = None;
            }
        }

        for item in typed.items("persistent", NAMES) {
            let [name, inside, size] = item.texts;
            if name.is_empty() {
                return Err("each needs a name, such as data".to_owned());
            }
            let size: u32 =
                size.parse().map_err(|_| format!("the size of {name} must be a whole number of MiB"))?;

            let existing = positions.get(item.at);
            let volume = self.keep(existing.map(|position| position.volume));
            volume.container_path = name.into();
            volume.persistent.edit().size = size.into();
            if !inside.is_empty() {
                let mount = self.keep(existing.and_then(|position| position.mount));
                mount.container_path = inside.into();
                mount.host_path = name.into();
            }
        }
        Ok(())
    }
}

/// Applies the changes of all sections.
pub fn write(container: &mut definition::Field<Container>, typed: &Typed<'_>) -> Result<(), String> {
    let old = container.volumes().to_vec();
    let positions = Positions::of(&old);
    let mut entries = Entries { old: &old, new: old.iter().cloned().map(Some).collect() };
    if typed.items("named", ["name", "inside"]).iter().any(|item| item.texts.contains(&"")) {
        return Err("Named volumes: each needs a name and a path in the container".to_owned());
    }
    entries.write_mounts(typed, &NAMED_MOUNTS, &positions.named);
    entries
        .write_persistent(typed, &positions.persistent)
        .map_err(|why| format!("Persistent volumes: {why}"))?;
    entries.write_mounts(typed, &HOST_MOUNTS, &positions.host);
    let new: Vec<Volume> = entries.new.into_iter().flatten().collect();
    if new != old {
        container.edit().volumes = new.into();
    }
    Ok(())
}
