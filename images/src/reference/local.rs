//! Names of images in local files.

use std::fmt;
use std::path::{Path, PathBuf};

use super::{DEFAULT_REGISTRY, RegistryRef, is_tag, split_tag};

/// An image in a directory.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LayoutRef {
    /// Absolute path of the directory that holds `oci-layout`. Names and paths may both have colons, so only the disk
    /// can show where the path ends: see [`LayoutRef::located`].
    pub dir: PathBuf,
    /// Value of the annotation `org.opencontainers.image.ref.name` to look for.
    pub tag: Option<String>,
}

/// An image in an archive file.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ArchiveRef {
    /// Absolute path of the tar.
    pub file: PathBuf,
    /// The image in the archive: a tag, or a name with or without a tag. Not needed if there is only one.
    pub image: Option<String>,
    /// Whether it was named as an OCI layout (`oci-archive:`). Some archives are in both formats.
    pub is_layout: bool,
}

const NAME_RULE: &str =
    "the image name after the directory may contain only letters, digits and _ . - + : @ /";

impl LayoutRef {
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        let (dir, tag) = split_tag(text);
        if tag.is_some_and(|tag| !is_ref_name(tag)) {
            return Err(NAME_RULE);
        }
        if !Path::new(dir).is_absolute() || dir.contains('\0') {
            return Err("oci: requires an absolute path, as in oci:/srv/images/busybox:1.36");
        }
        Ok(Self { dir: dir.into(), tag: tag.map(str::to_owned) })
    }

    /// Splits path and tag again by the directories that exist: `/srv/x:localhost/y:1` is the image `localhost/y:1` in
    /// `/srv/x` if there is no `/srv/x:localhost/y`. Blocks on the disk.
    pub fn located(&self) -> Self {
        if self.dir.is_dir() {
            return self.clone();
        }
        let path_and_tag = self.to_string();
        let path_and_tag = path_and_tag.strip_prefix("oci:").unwrap_or_default();
        let splits = path_and_tag
            .rmatch_indices(':')
            .map(|(colon, _)| (&path_and_tag[..colon], &path_and_tag[colon + 1..]));
        let mut existing_splits = splits.filter(|(dir, name)| is_ref_name(name) && Path::new(dir).is_dir());
        let found =
            existing_splits.next().map(|(dir, name)| Self { dir: dir.into(), tag: Some(name.to_owned()) });
        found.unwrap_or_else(|| self.clone())
    }
}

/// Accepts slightly more than the image specification allows for names in a layout.
fn is_ref_name(name: &str) -> bool {
    let is_word_byte = |b: u8| b.is_ascii_alphanumeric() || b == b'_';
    name.len() <= 512
        && name.bytes().next().is_some_and(is_word_byte)
        && name.bytes().all(|b| is_word_byte(b) || b".-+:@/".contains(&b))
}

/// Whether two texts name the same image; one of them may be abbreviated.
pub(crate) fn is_same_name(name: &str, other: &str) -> bool {
    name == other || canonical(name).zip(canonical(other)).is_some_and(|(name, other)| name == other)
}

impl fmt::Display for LayoutRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "oci:{}", self.dir.display())?;
        match &self.tag {
            Some(tag) => write!(f, ":{tag}"),
            None => Ok(()),
        }
    }
}

impl ArchiveRef {
    /// The first colon ends the path, as in skopeo. If no image name follows it, a later `.tar:` does, since the files
    /// of [`ArchiveRef::in_directory`] have tags and ports in their names.
    pub(super) fn parse(text: &str, is_layout: bool) -> Result<Self, &'static str> {
        if !Path::new(text).is_absolute() || text.contains('\0') {
            return Err("an archive requires an absolute path, as in docker-archive:/srv/busybox.tar");
        }
        let Some(first_colon) = text.find(':') else {
            return Ok(Self { file: text.into(), image: None, is_layout });
        };

        let later_colons = text.match_indices(".tar:").map(|(start, _)| start + ".tar".len());
        for colon in std::iter::once(first_colon).chain(later_colons) {
            let image = &text[colon + 1..];
            if is_tag(image) || canonical(image).is_some() || (is_layout && is_ref_name(image)) {
                return Ok(Self { file: text[..colon].into(), image: Some(image.to_owned()), is_layout });
            }
        }
        Err("the archive path must be followed by a tag or name:tag")
    }

    /// The archive in `dir` of the image `name`, which was parsed from `text` and so can't lead out of `dir`.
    /// Mesos: the file has the name as written, without defaults, and a digest takes the place of the tag.
    pub(crate) fn in_directory(dir: &Path, text: &str, name: &RegistryRef) -> Self {
        let file = match text.split_once('@') {
            Some((tagged, digest)) => format!("{}@{digest}.tar", split_tag(tagged).0),
            None => format!("{text}.tar"),
        };

        // With its registry and tag, the name can't be mistaken for a part of the path when it is parsed again.
        let tag = name.tag.as_deref().unwrap_or("latest");
        let image = format!("{}/{}:{tag}", name.registry, name.repository);
        Self { file: dir.join(file), image: Some(image), is_layout: false }
    }

    /// Whether a tag listed in an archive (`busybox:1.36`) is the requested image. Callers set `is_partial` only if no
    /// whole name matches. Then the tag alone is enough or, as in Mesos, the name without its registry.
    pub(crate) fn matches(&self, listed: &str, is_partial: bool) -> bool {
        let Some(requested) = &self.image else { return false };
        if !is_partial {
            return is_same_name(requested, listed);
        }

        if is_tag(requested) {
            return canonical(listed).is_some_and(|name| name.tag.as_ref() == Some(requested));
        }
        canonical(requested)
            .is_some_and(|name| is_same_name(&format!("{}:{}", name.repository, name.target()), listed))
    }
}

/// Parses a name and fills in its defaults; `None` if it is invalid or has a digest.
fn canonical(text: &str) -> Option<RegistryRef> {
    RegistryRef::parse(text, DEFAULT_REGISTRY).ok().filter(|name| name.digest.is_none())
}

impl fmt::Display for ArchiveRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.is_layout { "oci" } else { "docker" };
        write!(f, "{kind}-archive:{}", self.file.display())?;
        match &self.image {
            Some(image) => write!(f, ":{image}"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn archive_image_is_selected_by_name_or_tag() {
        let matches = |wanted: &str, listed: &str, is_partial| {
            let name = ArchiveRef::parse(&format!("/f.tar:{wanted}"), false).unwrap();
            name.matches(listed, is_partial)
        };
        for (wanted, listed) in [
            ("busybox:1.36", "busybox:1.36"),
            ("busybox", "busybox:latest"),
            ("docker.io/library/busybox:1.36", "busybox:1.36"),
            ("127.0.0.1:5000/a:v1", "127.0.0.1:5000/a:v1"),
        ] {
            assert!(matches(wanted, listed, false), "{wanted} {listed}");
        }
        assert!(matches("1.36", "busybox:1.36", true) && !matches("1.36", "busybox:1.36", false));
        assert!(
            !matches("busybox:1.37", "busybox:1.36", true) && !matches("other:1.36", "busybox:1.36", false)
        );
    }

    #[test]
    fn archives_in_a_directory_are_named_as_in_mesos() {
        let by_digest = format!("app@sha256:{}", "a".repeat(64));
        let pinned = by_digest.replace('@', ":v1@");
        for (text, stem, listed) in [
            ("alpine", "alpine", "alpine:latest"),
            ("alpine:3.20", "alpine:3.20", "alpine:3.20"),
            ("5000/app:v1", "5000/app:v1", "5000/app:v1"),
            ("app.tar:v1", "app.tar:v1", "app.tar:v1"),
            ("r.example:5000/app", "r.example:5000/app", "r.example:5000/app:latest"),
            ("r.example/app:v1", "r.example/app:v1", "app:v1"),
            (pinned.as_str(), by_digest.as_str(), "app:v1"),
        ] {
            let name = RegistryRef::parse(text, DEFAULT_REGISTRY).unwrap();
            let archive = ArchiveRef::in_directory(Path::new("/Images/"), text, &name);
            assert_eq!(archive.file, PathBuf::from(format!("/Images/{stem}.tar")));
            assert!(archive.matches(listed, false) || archive.matches(listed, true), "{text}");
            assert!(!archive.matches("other.example/app:v1", true), "{text}");

            // The store's records hold the name as text.
            let stored = archive.to_string();
            assert_eq!(stored.parse::<crate::ImageName>(), Ok(crate::ImageName::Archive(archive)));
        }
    }

    #[test]
    fn layout_path_and_image_name_are_split_by_checking_the_disk() {
        let place = tempfile::tempdir().unwrap();
        let dir = |name: &str| place.path().join(name);
        std::fs::create_dir_all(dir("x")).unwrap();
        std::fs::create_dir_all(dir("a:b/img")).unwrap();
        for (name, directory, tag) in [
            ("x:localhost/y:1", "x", Some("localhost/y:1")),
            ("x:v1.0+build5", "x", Some("v1.0+build5")),
            ("x:team/app", "x", Some("team/app")),
            ("x:v1", "x", Some("v1")),
            ("x", "x", None),
            ("a:b/img:v1", "a:b/img", Some("v1")),
            ("a:b/img", "a:b/img", None),
            // Neither directory exists, so the text alone decides.
            ("none:v1", "none", Some("v1")),
        ] {
            let reference = LayoutRef::parse(&dir(name).display().to_string()).unwrap();
            let expected = LayoutRef { dir: dir(directory), tag: tag.map(str::to_owned) };
            assert_eq!(reference.located(), expected, "{name}");
        }
    }
}
