//! Checks the manual's size, its table of contents, and all links to its pages and headings.

use std::fs;
use std::path::{Path, PathBuf};

use integration::OrFail;
use integration::docs::{Page, repository};

use crate::docs::fail_if_any;

const MAX_MANUAL_WORDS: usize = 45_000;
const MAX_README_WORDS: usize = 900;

/// All files below a directory, sorted, without hidden ones and build output.
fn files_in(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).or_fail(directory.display()).flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with('.') || ["target", "node_modules", "tepui-dev"].contains(&name.as_str()) {
            continue;
        }
        match entry.file_type() {
            Ok(kind) if kind.is_dir() => files.extend(files_in(&entry.path())),
            Ok(kind) if kind.is_file() => files.push(entry.path()),
            _ => {}
        }
    }
    files.sort();
    files
}

fn has_extension(path: &Path, wanted: &str) -> bool {
    path.extension().is_some_and(|extension| extension == wanted)
}

/// The Markdown files below a directory of the repository.
pub(crate) fn pages_in(directory: &str) -> Vec<Page> {
    let files = files_in(&repository().join(directory));
    files.iter().filter(|path| has_extension(path, "md")).map(|path| Page::read(path)).collect()
}

/// The pages of the manual that are not generated.
pub(crate) fn written_pages() -> Vec<Page> {
    pages_in("docs").into_iter().filter(|page| !page.name.starts_with("docs/reference/")).collect()
}

/// Path and text of the product's Rust files, without tests and with continued string literals joined.
pub(crate) fn product_sources() -> Vec<(String, String)> {
    let root = repository();
    let mut sources = Vec::new();
    for path in files_in(&root).iter().filter(|path| has_extension(path, "rs")) {
        let name = path.strip_prefix(&root).or_fail(path.display()).to_string_lossy().into_owned();
        if !name.starts_with("integration/") && !name.starts_with("tools/") && !name.contains("tests") {
            let text = fs::read_to_string(path).or_fail(&name);
            let code = text.split("\nmod tests {").next().unwrap_or_default();
            sources.push((name, code.split("\\\n").map(str::trim_start).collect()));
        }
    }
    sources
}

/// Fails if a generated page is stale. `UPDATE=1` rewrites it.
#[track_caller]
pub(crate) fn check_generated(name: &str, page: &str) {
    let path = repository().join(name);
    if std::env::var_os("UPDATE").is_some() {
        fs::write(&path, page).or_fail(name);
    }
    let written = fs::read_to_string(&path).unwrap_or_default();
    let difference = page.lines().zip(written.lines()).find(|(new, old)| new != old);
    assert!(written == page, "{name} is stale; UPDATE=1 rewrites it. First difference: {difference:?}");
}

/// The anchor that GitHub and mdBook derive from a heading.
fn anchor(heading: &str) -> String {
    let text = heading.trim_start_matches('#').trim().to_lowercase();
    let kept = text.chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
    kept.map(|c| if c == ' ' { '-' } else { c }).collect()
}

/// The file that a link in the file `from` leads to, if both the file and the link's heading exist.
fn resolve(from: &Path, link: &str) -> Option<PathBuf> {
    let (file, heading) = link.split_once('#').unwrap_or((link, ""));
    let path = if file.is_empty() { from.to_owned() } else { from.parent()?.join(file) };
    if !heading.is_empty() {
        let text = fs::read_to_string(&path).ok()?;
        text.lines().find(|line| line.starts_with('#') && anchor(line) == heading)?;
    }
    path.canonicalize().ok()
}

#[test]
fn markdown_links_lead_to_existing_files_and_headings() {
    let root = repository().canonicalize().unwrap();
    let mut dead = Vec::new();
    for page in pages_in("") {
        // The built book contains nothing outside its source directory.
        let scope = if page.name.starts_with("docs/") { root.join("docs") } else { root.clone() };
        let links = page.text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        for link in links.filter(|link| !link.contains("://")) {
            if !resolve(&root.join(&page.name), link).is_some_and(|path| path.starts_with(&scope)) {
                dead.push(format!("{}: {link}", page.name));
            }
        }
    }
    fail_if_any("dead links", &dead);
}

#[test]
fn pages_named_in_messages_help_and_packaging_exist() {
    let root = repository();
    let mut dead = Vec::new();
    let mut count = 0;
    for path in files_in(&root) {
        let Ok(text) = fs::read_to_string(&path) else { continue };
        for (start, _) in text.match_indices("docs/") {
            let mut words = text[start..].split(|c: char| !c.is_ascii_alphanumeric() && !"/-_.#".contains(c));
            let link = words.next().unwrap_or_default().trim_end_matches('.');
            if link.contains(".md") {
                count += 1;
                if resolve(&root.join("README.md"), link).is_none() {
                    dead.push(format!("{}: {link}", path.display()));
                }
            }
        }
    }
    fail_if_any("dead references to the manual", &dead);
    assert!(count > 20, "only {count} references were found");
}

#[test]
fn both_tables_of_contents_list_every_page() {
    let mut missing = Vec::new();
    for contents in ["docs/SUMMARY.md", "docs/index.md"] {
        let text = fs::read_to_string(repository().join(contents)).or_fail(contents);
        for page in pages_in("docs") {
            let link = page.name.trim_start_matches("docs/");
            if link.contains('/') && !text.contains(&format!("]({link})")) {
                missing.push(format!("{contents}: {link}"));
            }
        }
    }
    fail_if_any("unlisted pages", &missing);
}

#[test]
fn the_manual_stays_within_its_word_limit() {
    let words: usize = written_pages().iter().map(|page| page.text.split_whitespace().count()).sum();
    assert!(words <= MAX_MANUAL_WORDS, "the manual has {words} words outside reference/");
}

#[test]
fn the_readme_stays_within_its_word_limit() {
    let text = fs::read_to_string(repository().join("README.md")).unwrap();
    let visible = text.split("-->").filter_map(|part| part.split("<!--").next());
    let words = visible.flat_map(str::split_whitespace).count();
    assert!(words <= MAX_README_WORDS, "the README has {words} visible words");
}
