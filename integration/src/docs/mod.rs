//! Tests the documentation: the commands on each page are run on separate hosts, and their output is compared with what
//! the page shows.
//!
//! A block that begins with "```console" is a terminal. A line `$ command` is typed into the shell of the page's own
//! host, `name$ command` into that of another host; a line `> …` continues a command; other lines are its output.
//! `...` stands for any text within a line, a line with only `...` for any lines. Words after `console`:
//!
//! - `retry`: the commands change nothing; each is repeated until its output matches (30 seconds at most);
//! - `norun`: can't run in a test; the line before the block gives the reason, as `<!-- norun: why -->`.
//!
//! A code block after the paragraph "`NAME`:" is a file, and is written to the current directory of the page's own host.
//! After "Append to `NAME`:", it is added to the end of that file.
//!
//! Steps that only the test needs (setup, waiting, extra checks) go between the lines `<!-- test` or `<!-- test retry` and
//! `-->`, where readers don't see them. Pages need no cleanup: their processes are killed and their cgroups removed.
//!
//! A line `<!-- transcript: NAME -->` runs integration/transcripts/NAME.md as hidden steps. Most pages begin with the
//! transcript `cluster`, which starts `tepui server --agent $FLAGS` on `m1` and logs the page's own host in.
//!
//! A command that ends with `&` runs in the background; the page shows the beginning of its output.
//! `--join=TOKEN` gets the newest token for its command that the page has printed.
//!
//! The reader doesn't see the test environment: every page has its own namespaces, so that ports, host names, /etc,
//! /var/lib and /run are as on a fresh machine; 10.0.0.1 to 10.0.0.4 are its addresses; images without a registry in
//! their name come from a registry in these namespaces instead of Docker Hub; the cgroups of `tepui dev` have another
//! name; it starts no ZooKeeper server, except on pages about one; and a script stands in for systemd.
//! That registry has busybox, and the stand-ins of `stand_ins.rs` that the page's commands name. A page that runs
//! `docker compose` gets a real Docker. Let's Encrypt's URL leads to the server of the transcript `acme-server`.

mod hosts;
mod matching;
mod page;
mod shell;
mod stand_ins;
mod tokens;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

pub use matching::matches;
pub use page::{Block, Page, Step};

use crate::OrFail;
use crate::eventually::{default_timeout, pause_after};
use hosts::Hosts;
use shell::Shell;
use tokens::Tokens;

/// Timeout of one command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// The root directory of the workspace.
pub fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().or_fail("the workspace's directory").to_owned()
}

/// Runs every command of a page. Fails with a list of all whose output differs from the page.
#[track_caller]
pub fn run(page: &str) {
    let page = Page::read(&repository().join(page));
    let mut page_hosts = Hosts::new(&page);
    let mut shells = BTreeMap::new();
    let mut tokens = Tokens::default();
    let mut wrong = Vec::new();
    let blocks = page.blocks.iter().filter(|block| block.runs());
    for (block, step) in blocks.flat_map(|block| block.steps.iter().map(move |step| (block, step))) {
        let shell = shells.entry(step.host.clone()).or_insert_with(|| page_hosts.host(&step.host));
        let typed = Step { command: tokens.fill_in(&step.command), ..step.clone() };
        let ended = run_step(block, &typed, shell, &page_hosts);
        let got = page_hosts.to_page_output(&shell.output());
        tokens.collect(&got);
        println!("{}:{} {}$ {}\n{got}", page.name, step.line, step.host, step.command);
        if ended.is_err() || !matches(&step.expected_lines(), &got) {
            let why = ended.as_ref().err().map_or("differs from the page", String::as_str);
            wrong.push(format!(
                "{}:{}: {why}\n--- command\n{}\n--- expected\n{}\n--- got\n{got}{}",
                page.name,
                step.line,
                step.command,
                step.expected.join("\n"),
                shell.errors(),
            ));
        }
        if ended.is_err() {
            break;
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Types a command, and waits until it ends or shows the expected output.
fn run_step(block: &Block, step: &Step, shell: &mut Shell, page_hosts: &Hosts) -> Result<(), String> {
    let command = page_hosts.command(&step.command);
    let waits = block.retries() || step.background();
    let start = Instant::now();
    shell.run(&command, testkit::timeout(COMMAND_TIMEOUT))?;
    let mut polled = start;
    while waits && start.elapsed() < default_timeout() {
        if matches(&step.expected_lines(), &page_hosts.to_page_output(&shell.output())) {
            break;
        }
        pause_after(start, polled.elapsed());
        polled = Instant::now();
        if !step.background() {
            shell.run(&command, testkit::timeout(COMMAND_TIMEOUT))?;
        }
    }
    Ok(())
}
