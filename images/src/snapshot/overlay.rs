//! Prepares layers as lower directories of overlayfs: nothing is copied, the container's keeper mounts them.

use std::path::{Path, PathBuf};

use super::{LayerDir, Snapshot, SnapshotError, Snapshotter, copy, make_dir, set_root_metadata, visible};

/// The kernel's limit on layers of one overlay (`OVL_MAX_STACK`), minus the extra one of [`Snapshot::inherit`].
const MAX_LAYERS: usize = 499;
/// Older kernels take all layers in one page of mount options. A layer takes some 18 bytes there, as a descriptor's
/// path, so 200 fit, minus the extra one.
const MAX_LAYERS_IN_PAGE: usize = 199;
/// The first Linux version whose overlayfs accepts layers one by one.
const FIRST_WITHOUT_PAGE_LIMIT: (u32, u32) = (6, 5);

/// Prepares lower, upper and work directories. If an image has more layers than an overlay can have, the topmost ones
/// are kept and the others are copied into a single one.
#[derive(Debug, Clone, Copy)]
pub struct OverlaySnapshotter {
    max_layers: usize,
}

impl Default for OverlaySnapshotter {
    /// Uses the limit of the running kernel.
    fn default() -> Self {
        let release = rustix::system::uname();
        let version = version(&release.release().to_string_lossy());
        Self { max_layers: if version >= FIRST_WITHOUT_PAGE_LIMIT { MAX_LAYERS } else { MAX_LAYERS_IN_PAGE } }
    }
}

impl Snapshotter for OverlaySnapshotter {
    fn prepare(&self, layers: &[LayerDir], dir: &Path) -> Result<Snapshot, SnapshotError> {
        let topmost_first = visible(layers);
        // With too many layers, one place is reserved for the directory into which the lowest ones are flattened.
        let unmerged = match topmost_first.len() {
            0 => 0,
            count if count <= self.max_layers => count,
            _ => self.max_layers - 1,
        };
        let (unmerged, merged) = topmost_first.split_at(unmerged);

        let mut lower: Vec<PathBuf> = unmerged.iter().map(|layer| layer.short.clone()).collect();
        // `lower` holds the flattened excess layers, or stays empty for an image without layers.
        if !merged.is_empty() || lower.is_empty() {
            lower.push(dir.join("lower"));
        }

        Snapshot::new(dir, lower).build(|snapshot| {
            make_dir(&snapshot.upper)?;
            set_root_metadata(&snapshot.upper, &topmost_first)?;
            make_dir(&snapshot.work)?;
            let lower = dir.join("lower");
            if snapshot.lower.contains(&lower) {
                make_dir(&lower)?;
                copy::flatten(merged, &lower)?;
            }
            Ok(())
        })
    }
}

/// Major and minor version; zero if they can't be parsed.
fn version(release: &str) -> (u32, u32) {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(|part| part.parse().unwrap_or(0));
    (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn lower_dirs_are_ordered_deduplicated_and_stop_at_an_opaque_root() {
        testkit::require_root();
        let place = tempfile::tempdir().unwrap();
        let layer = |name: &str, opaque| {
            let fs = place.path().join(name);
            std::fs::create_dir_all(&fs).unwrap();
            LayerDir {
                short: fs.clone(),
                fs,
                root: (name == "b").then_some((0o711, 5, 6)),
                opaque,
                inherited: None,
            }
        };
        let prepare = |layers: &[LayerDir], name: &str| {
            let dir = place.path().join(name);
            std::fs::create_dir(&dir).unwrap();
            OverlaySnapshotter { max_layers: 100 }.prepare(layers, &dir).unwrap()
        };
        let names = |snapshot: &Snapshot| -> Vec<String> {
            snapshot.lower.iter().map(|p| p.file_name().unwrap().to_string_lossy().into_owned()).collect()
        };
        let (a, b, c) = (layer("a", false), layer("b", false), layer("c", true));
        let plain = prepare(&[a.clone(), b.clone(), a.clone()], "1");
        assert_eq!(names(&plain), ["a", "b"]);
        use std::os::unix::fs::MetadataExt as _;
        let upper = plain.upper.metadata().unwrap();
        assert_eq!((upper.mode() & 0o7777, upper.uid(), upper.gid()), (0o711, 5, 6));
        assert_eq!(names(&prepare(&[a, c, b], "2")), ["b", "c"]);
        assert_eq!(names(&prepare(&[], "3")), ["lower"]);
        let many: Vec<LayerDir> = (0..200).map(|n| layer(&format!("{n:060}"), false)).collect();
        let topmost: Vec<String> =
            (101..200).rev().map(|n| format!("{n:060}")).chain(["lower".into()]).collect();
        assert_eq!(names(&prepare(&many, "4")), topmost);
        let just: Vec<String> = (0..100).rev().map(|n| format!("{n:060}")).collect();
        assert_eq!(names(&prepare(&many[..100], "5")), just);
        assert_eq!((version("6.18.4-x"), version("5.14"), version("odd")), ((6, 18), (5, 14), (0, 0)));
    }
}
