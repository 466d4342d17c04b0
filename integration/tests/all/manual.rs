//! Checks the manual's size and style, its table of contents, and all links to its pages and headings.

use std::fs;
use std::path::{Path, PathBuf};

use integration::OrFail;
use integration::docs::{Page, repository};

use crate::docs::fail_if_any;

/// Limits for the pages outside reference/ and mesos/. Corner cases belong into reference/.
const MAX_EXCEPTIONS_PER_10_000_WORDS: usize = 8;
const MIN_CODE_BLOCKS_PER_10_000_WORDS: usize = 80;

const MAX_MESOS_WORDS: usize = 12_000;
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
    let generated =
        ["commands", "endpoints", "fields", "metrics"].map(|name| format!("docs/reference/{name}.md"));
    pages_in("docs").into_iter().filter(|page| !generated.contains(&page.name)).collect()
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
fn the_manual_shows_the_differences_that_the_comparison_with_docker_allows() {
    let page = fs::read_to_string(repository().join("docs/reference/compose.md")).unwrap();
    let (_, rest) = page.split_once("| Subject | In tepui | What you gain |\n|---|---|---|\n").unwrap();
    let shown: Vec<&str> = rest.lines().take_while(|line| !line.is_empty()).collect();

    let list = integration::docker::deliberate_differences();
    let listed: Vec<&str> = list.lines().filter(|line| line.starts_with('|')).collect();
    assert_eq!(shown, listed);
}

/// What some pages consist of.
#[derive(Debug, PartialEq, Eq)]
struct Figures {
    words: usize,
    /// Occurrences of "unless", "except" and "only if".
    exceptions: usize,
    code_blocks: usize,
}

impl Figures {
    fn of_text(text: &str) -> Figures {
        let plain = |word: &str| word.trim_matches(|c: char| !c.is_alphabetic()).to_lowercase();
        let words: Vec<String> = text.split_whitespace().map(plain).collect();
        let single = words.iter().filter(|word| ["unless", "except"].contains(&word.as_str())).count();
        let pairs = words.windows(2).filter(|pair| *pair == ["only", "if"]).count();
        let fences = text.lines().filter(|line| line.trim_start().starts_with("```")).count();
        Figures { words: words.len(), exceptions: single + pairs, code_blocks: fences / 2 }
    }

    fn of_pages(pages: &[Page]) -> Figures {
        Figures::of_text(&pages.iter().map(|page| page.text.as_str()).collect::<Vec<_>>().join("\n"))
    }
}

#[test]
fn figures_count_whole_words_across_lines() {
    let text = "Unless (except) an exception, only\nif only.\n```sh\nls\n```\n";
    assert_eq!(Figures::of_text(text), Figures { words: 10, exceptions: 3, code_blocks: 1 });
}

#[test]
fn the_manual_has_more_examples_than_exceptions() {
    let mut pages = pages_in("docs");
    pages.retain(|page| !page.name.starts_with("docs/reference/") && !page.name.starts_with("docs/mesos/"));
    let figures = Figures::of_pages(&pages);
    let Figures { words, exceptions, code_blocks } = figures;
    assert!(
        exceptions * 10_000 <= words * MAX_EXCEPTIONS_PER_10_000_WORDS,
        "too many exceptions: {figures:?}"
    );
    assert!(
        code_blocks * 10_000 >= words * MIN_CODE_BLOCKS_PER_10_000_WORDS,
        "too few examples: {figures:?}"
    );
}

#[test]
fn the_mesos_section_stays_within_its_word_limit() {
    let words = Figures::of_pages(&pages_in("docs/mesos")).words;
    assert!(words <= MAX_MESOS_WORDS, "docs/mesos has {words} words");
}

#[test]
fn the_readme_stays_within_its_word_limit() {
    let text = fs::read_to_string(repository().join("README.md")).unwrap();
    let visible = text.split("-->").filter_map(|part| part.split("<!--").next());
    let words = visible.flat_map(str::split_whitespace).count();
    assert!(words <= MAX_README_WORDS, "the README has {words} visible words");
}
