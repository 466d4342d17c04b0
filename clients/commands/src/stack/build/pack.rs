//! Packs a large project directory or file into an image.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io::{self, BufWriter, Read as _, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use compose::build::LargeDirectory;
use model::project_files::{DIRECTORY_BITS, LINK, SINGLE_FILE, keeps_access};
use ring::digest::{Context, SHA256, digest};
use serde_json::json;
use tar::{EntryType, Header};

use super::hash_cache::{Hash, HashCache, Key, Stamps};
use super::listing::{Entry, Listing, in_parallel};
use crate::cluster_images::local::{Blob, Hashing, LAYER, Layer, LocalImage};

/// A directory up to this size is one layer.
const MAX_UNSPLIT_BYTES: u64 = 16 << 20;
/// The sizes that divide files into small, medium and large ones.
const SIZE_CLASSES: [u64; 2] = [64 << 10, 8 << 20];
const LAYERS_PER_CLASS: u8 = 8;
/// The limits up to which [`has_changed`] always reads a directory's files.
const MAX_COMPARED_BYTES: u64 = 8 << 20;
const MAX_COMPARED_ENTRIES: usize = 2000;
/// The size up to which it reads them if their times suggest a change.
const MAX_CONFIRMED_BYTES: u64 = 64 << 20;

/// Divides the entries into layers, so that an edit changes only one, and sources share none with large data.
fn split(entries: &[Entry]) -> Vec<Vec<&Entry>> {
    if total_bytes(entries) <= MAX_UNSPLIT_BYTES {
        return vec![entries.iter().collect()];
    }

    let number_of =
        |path: &Path| digest(&SHA256, path.as_os_str().as_encoded_bytes()).as_ref()[0] % LAYERS_PER_CLASS;
    let top_number = number_of(Path::new(""));
    // The indexes of each layer's entries, and those of the directories above the current entry, with their numbers.
    let mut layers = BTreeMap::<(usize, u8), Vec<usize>>::new();
    let mut parents: Vec<(usize, u8)> = Vec::new();
    for (index, (path, metadata)) in entries.iter().enumerate() {
        parents.truncate(path.as_os_str().as_encoded_bytes().iter().filter(|byte| **byte == b'/').count());
        let class = SIZE_CLASSES.iter().filter(|size| metadata.is_file() && metadata.len() >= **size).count();
        // Small files stay with their directory, which would otherwise be in each layer.
        let is_small_file = class == 0 && !metadata.is_dir();
        let number = if is_small_file {
            parents.last().map_or(top_number, |(_, number)| *number)
        } else {
            number_of(path)
        };

        // Each layer also gets the parent directories of its entries.
        let layer = layers.entry((class, number)).or_default();
        let last = layer.last().copied();
        layer.extend(parents.iter().map(|(parent, _)| *parent).filter(|parent| Some(*parent) > last));
        layer.push(index);
        if metadata.is_dir() {
            parents.push((index, number));
        }
    }
    layers.into_values().map(|layer| layer.into_iter().map(|index| &entries[index]).collect()).collect()
}

fn total_bytes(entries: &[Entry]) -> u64 {
    entries.iter().map(|(_, metadata)| metadata.len()).sum()
}

/// What an archive tells about its files besides their content.
#[derive(Clone, Copy)]
struct Details {
    has_times: bool,
    /// Whether entries may keep their modes and owners. All others belong to root, and all users may read them.
    has_access: bool,
}

/// Whether an entry keeps its mode and owner. A mounted image can't give a closed directory to the service's user.
fn has_own_access(directory: &LargeDirectory, metadata: &Metadata) -> bool {
    (metadata.is_file() || (metadata.is_dir() && directory.is_copied))
        && keeps_access(metadata.mode(), metadata.uid(), directory.project_uid)
}

/// The local path of an entry. The name `SINGLE_FILE` stands for a source that is a file.
fn source_of(directory: &LargeDirectory, path: &Path) -> PathBuf {
    if path.as_os_str() == SINGLE_FILE { directory.source.clone() } else { directory.source.join(path) }
}

/// Writes the archive and returns its digest.
fn write<'a>(
    directory: &LargeDirectory,
    entries: impl IntoIterator<Item = &'a Entry>,
    Details { has_times, has_access }: Details,
    output: impl Write,
) -> anyhow::Result<String> {
    let mut archive = tar::Builder::new(Hashing::new(output));
    for (path, metadata) in entries {
        let source = source_of(directory, path);
        let mut header = Header::new_gnu();
        // By default only the owner's execute bit carries over.
        header.set_mode(if metadata.mode() & 0o100 == 0 { 0o644 } else { 0o755 });
        header.set_uid(0);
        header.set_gid(0);
        if has_access && has_own_access(directory, metadata) {
            header.set_mode(metadata.mode() & if metadata.is_dir() { DIRECTORY_BITS } else { 0o777 });
            header.set_uid(metadata.uid().into());
            header.set_gid(metadata.gid().into());
        }
        header.set_size(0);
        // A directory's time changes with each new file, and would change all layers that have it.
        let has_time = has_times && !metadata.is_dir();
        header.set_mtime(if has_time { u64::try_from(metadata.mtime()).unwrap_or_default() } else { 0 });

        if metadata.is_symlink() {
            header.set_entry_type(EntryType::Symlink);
            archive.append_link(&mut header, path, fs::read_link(&source)?)?;
        } else if metadata.is_dir() {
            header.set_entry_type(EntryType::Directory);
            archive.append_data(&mut header, path, io::empty())?;
        } else {
            header.set_entry_type(EntryType::Regular);
            header.set_size(metadata.len());
            let file = File::open(&source).with_context(|| format!("can't read {}", source.display()))?;
            let mut content = file.take(metadata.len());
            archive.append_data(&mut header, path, &mut content)?;
            ensure!(content.limit() == 0, "{} changed while it was read; try again", source.display());
        }
    }

    let mut hashing = archive.into_inner()?;
    hashing.flush()?;
    Ok(hashing.finish())
}

/// Identifies the content, and is the same in each checkout. The image's digest isn't: it covers the files' times,
/// which web servers need for caching. Blocks.
pub(crate) fn fingerprint(directory: &LargeDirectory, listing: &Listing) -> anyhow::Result<String> {
    let Listing { entries, stamps } = listing;
    let mut cache = open_cache(directory, "fingerprint");
    let hash = cache.get(state_of(entries, stamps), || hash_entries(directory, entries, true))?;
    cache.save();
    Ok(fingerprint_text(hash))
}

fn fingerprint_text(hash: Hash) -> String {
    hex::encode(&hash[..12])
}

fn open_cache(directory: &LargeDirectory, kind: &str) -> HashCache {
    let LargeDirectory { source, is_copied, project_uid, except, only, .. } = directory;
    HashCache::open(&format!("{kind} {source:?} {is_copied} {project_uid} {except:?} {only:?}"))
}

/// A key that changes with any of the entries.
fn state_of<'a>(entries: impl IntoIterator<Item = &'a Entry>, stamps: &Stamps) -> Option<Key> {
    let mut state = Context::new(&SHA256);
    for (path, metadata) in entries {
        state.update(&stamps.of(metadata)?);
        state.update(path.as_os_str().as_encoded_bytes());
        state.update(&[0]);
    }
    state.finish().as_ref().try_into().ok()
}

fn parse_digest(digest: &str) -> anyhow::Result<Hash> {
    Ok(hex::FromHex::from_hex(digest.trim_start_matches("sha256:"))?)
}

/// `with_access`: whether the owners and modes of files count.
fn hash_entries(directory: &LargeDirectory, entries: &[Entry], with_access: bool) -> anyhow::Result<Hash> {
    parse_digest(&write(
        directory,
        entries,
        Details { has_times: false, has_access: with_access },
        io::sink(),
    )?)
}

/// Whether a directory differs from the `image` that a container got at `since`, in seconds of Unix time. The modification
/// times decide whether a larger one is read, and replace reading for the largest. Blocks.
pub(crate) fn has_changed(directory: &LargeDirectory, image: &str, since: f64) -> anyhow::Result<bool> {
    let Listing { entries, .. } = Listing::read(directory)?;
    let bytes = total_bytes(&entries);
    if bytes > MAX_COMPARED_BYTES || entries.len() > MAX_COMPARED_ENTRIES {
        let is_newer = |metadata: &Metadata| {
            let age =
                metadata.modified().ok().and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok());
            age.is_some_and(|age| age.as_secs_f64() > since)
        };
        let newer_count = entries.iter().filter(|(_, metadata)| is_newer(metadata)).count();
        if newer_count == 0 {
            return Ok(false);
        }
        if bytes > MAX_CONFIRMED_BYTES || entries.len() > MAX_COMPARED_ENTRIES {
            // In a fresh checkout everything is newer, whatever its content.
            return Ok(newer_count < entries.len());
        }
    }

    let is_in_image = |with_access| -> anyhow::Result<bool> {
        let hash = hash_entries(directory, &entries, with_access)?;
        Ok(image.contains(&format!(":{}@", fingerprint_text(hash))))
    };
    // A running container may have an image in which all users can read all files.
    let has_access = entries.iter().any(|(_, metadata)| has_own_access(directory, metadata));
    Ok(!(is_in_image(true)? || (has_access && is_in_image(false)?)))
}

/// The relative path of each file with its SHA-256, and of each symlink with its target. Blocks.
pub(crate) fn hashes(directory: &LargeDirectory) -> anyhow::Result<Vec<(String, String)>> {
    let Listing { entries, stamps } = Listing::read(directory)?;
    let mut cache = open_cache(directory, "files");

    let mut hashes = Vec::new();
    for (path, metadata) in entries.into_iter().filter(|(_, metadata)| !metadata.is_dir()) {
        let source = || source_of(directory, &path);
        let hash = if metadata.is_symlink() {
            format!("{LINK}{}", fs::read_link(source())?.display())
        } else {
            hex::encode(cache.get(stamps.of(&metadata), || {
                let mut hashing = Hashing::new(io::sink());
                io::copy(&mut File::open(source())?, &mut hashing)?;
                parse_digest(&hashing.finish())
            })?)
        };
        hashes.push((path.to_string_lossy().into_owned(), hash));
    }

    cache.save();
    Ok(hashes)
}

/// The digests of the layers that an earlier command has packed from the same files. Blocks.
pub(crate) fn known_layers(directory: &LargeDirectory, listing: &Listing) -> Vec<String> {
    let cache = open_cache(directory, "layers");
    let hashes =
        split(&listing.entries).into_iter().filter_map(|layer| cache.find(state_of(layer, &listing.stamps)?));
    hashes.map(digest_text).collect()
}

fn digest_text(hash: Hash) -> String {
    format!("sha256:{}", hex::encode(hash))
}

/// Makes the image in an empty directory. The [known](known_layers) layers that are `stored`, with their sizes, aren't
/// packed again, and can't be read. Blocks.
pub(crate) fn image(
    directory: &LargeDirectory,
    listing: &Listing,
    stored: &BTreeMap<String, u64>,
    platform: &str,
    scratch: &Path,
) -> anyhow::Result<LocalImage> {
    let mut cache = open_cache(directory, "layers");
    let parts = Vec::from_iter(split(&listing.entries).into_iter().enumerate());
    let packed = in_parallel(&parts, |(number, entries)| {
        let state = state_of(entries.iter().copied(), &listing.stamps);
        let file = scratch.join(number.to_string());
        let known = state.and_then(|state| cache.find(state)).map(digest_text);
        let (digest, blob) =
            if let Some((digest, size)) = known.and_then(|digest| stored.get_key_value(&digest)) {
                (digest.clone(), Blob::absent(file, *size))
            } else {
                let output = BufWriter::with_capacity(1 << 20, File::create(&file)?);
                let details = Details { has_times: true, has_access: true };
                (write(directory, entries.iter().copied(), details, output)?, Blob::of_file(file)?)
            };
        Ok((state, Layer { digest, media_type: LAYER.to_owned(), blob }))
    })?;

    let mut layers = Vec::new();
    for (state, layer) in packed {
        cache.get(state, || parse_digest(&layer.digest))?;
        layers.push(layer);
    }
    cache.save();

    let digests: Vec<&String> = layers.iter().map(|layer| &layer.digest).collect();
    let config = scratch.join("config");
    let architecture = platform.split('/').nth(1).unwrap_or("amd64");
    let rootfs = json!({"diff_ids": digests, "type": "layers"});
    fs::write(
        &config,
        json!({"architecture": architecture, "config": {}, "os": "linux", "rootfs": rootfs}).to_string(),
    )?;
    Ok(LocalImage::assemble(Blob::of_file(config)?, layers)?)
}

#[cfg(test)]
mod tests {
    use model::project_files::MAX_LARGE_BYTES;

    use super::*;

    fn fingerprint(directory: &LargeDirectory) -> anyhow::Result<String> {
        super::fingerprint(directory, &Listing::read(directory)?)
    }

    fn image(directory: &LargeDirectory, platform: &str, scratch: &Path) -> anyhow::Result<LocalImage> {
        super::image(directory, &Listing::read(directory)?, &BTreeMap::new(), platform, scratch)
    }

    #[test]
    fn each_layer_has_the_parents_of_its_entries_once() {
        let root = tempfile::tempdir().unwrap();
        for path in (0..40).map(|number| root.path().join(format!("a/{}/{number}", number % 5))) {
            fs::create_dir_all(&path).unwrap();
            fs::write(path.join("page"), "").unwrap();
            File::create(path.join("video")).unwrap().set_len(1 << 20).unwrap();
        }
        let directory = LargeDirectory { source: root.path().to_owned(), ..LargeDirectory::default() };
        let listing = Listing::read(&directory).unwrap();

        let mut files = 0;
        for layer in split(&listing.entries) {
            let paths = Vec::from_iter(layer.iter().map(|(path, _)| path.as_path()));
            assert!(paths.is_sorted_by(|a, b| a < b));
            assert!(paths.iter().all(|path| *path == "a" || paths.contains(&path.parent().unwrap())));
            files += layer.iter().filter(|(_, about)| about.is_file()).count();
        }
        assert_eq!(files, 80);
    }

    #[test]
    fn new_source_file_leaves_the_layers_of_large_files_unchanged() {
        let root = tempfile::tempdir().unwrap();
        let directory = LargeDirectory { source: root.path().join("site"), ..LargeDirectory::default() };
        let inner = directory.source.join("inner");
        fs::create_dir_all(&inner).unwrap();
        File::create(inner.join("video")).unwrap().set_len(MAX_UNSPLIT_BYTES + 1).unwrap();
        File::open(&inner).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        let old = image(&directory, "", root.path()).unwrap().blobs;
        fs::write(inner.join("page"), "new").unwrap();
        let mut new = image(&directory, "", root.path()).unwrap().blobs;
        new.retain(|digest, _| !old.contains_key(digest));
        assert!((1..10_000).contains(&new.values().map(|blob| blob.size).sum::<u64>()));
    }

    #[test]
    fn new_times_of_a_fresh_checkout_are_not_a_change() {
        let root = tempfile::tempdir().unwrap();
        let directory = LargeDirectory { source: root.path().to_owned(), ..LargeDirectory::default() };
        let video = File::create(root.path().join("video")).unwrap();
        video.set_len(MAX_COMPARED_BYTES + 1).unwrap();
        let image = format!("files:{}@digest", fingerprint(&directory).unwrap());
        assert!(!has_changed(&directory, &image, 1.0).unwrap());
        fs::write(root.path().join("page"), "new").unwrap();
        assert!(has_changed(&directory, &image, 1.0).unwrap());
        video.set_len(MAX_CONFIRMED_BYTES + 1).unwrap();
        assert!(!has_changed(&directory, &image, 1.0).unwrap());
        video.set_modified(std::time::UNIX_EPOCH).unwrap();
        assert!(has_changed(&directory, &image, 1.0).unwrap());
    }

    #[test]
    fn fingerprint_follows_the_content_up_to_the_limit() {
        let root = tempfile::tempdir().unwrap();
        let page = root.path().join("page");
        let except = [PathBuf::from("key")].into();
        let directory =
            LargeDirectory { source: root.path().to_owned(), except, ..LargeDirectory::default() };
        fs::write(&page, "one").unwrap();
        std::os::unix::fs::symlink(".", root.path().join("loop")).unwrap();
        let first = fingerprint(&directory).unwrap();
        File::open(&page).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        fs::write(root.path().join("key"), "secret").unwrap();
        assert_eq!(fingerprint(&directory).unwrap(), first);
        fs::write(&page, "two").unwrap();
        assert_ne!(fingerprint(&directory).unwrap(), first);
        File::create(&page).unwrap().set_len(MAX_LARGE_BYTES + 1).unwrap();
        assert!(fingerprint(&directory).unwrap_err().to_string().contains("limit of 2 GB"));
    }
}
