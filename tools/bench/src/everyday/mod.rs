//! Benchmarks of what people do every day with a Compose project, each beside Docker Compose.

pub mod mounts;
pub mod streams;
pub mod updates;

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use integration::docker;

use crate::cluster::{run_command, timed};
use crate::compose_tools::{ComposeTools, TOOLS, Tool};
use crate::figures::{Figures, millis, percentile};

/// Runs a benchmark, unless Docker is missing.
fn with_tools(figures: &mut Figures, run: fn(&mut Figures, &ComposeTools) -> Result<()>) -> Result<()> {
    if !docker::is_installed() {
        figures.note("Docker Compose", "skipped: it is not installed");
        return Ok(());
    }
    run(figures, &ComposeTools::start()?)
}

/// A project with the one service `web`.
struct Project<'a> {
    tools: &'a ComposeTools,
    dir: PathBuf,
}

impl<'a> Project<'a> {
    fn create(tools: &'a ComposeTools, name: &str, keys: &str) -> Result<Project<'a>> {
        let dir = tools.dir.join(name);
        fs::create_dir(&dir)?;
        // Without an init, the program would ignore SIGTERM under Docker.
        let service = format!("image: '{}', init: true, restart: always, {keys}", tools.image);
        fs::write(dir.join("compose.yaml"), format!("services: {{web: {{{service}}}}}\n"))?;
        Ok(Project { tools, dir })
    }

    /// `words` are the arguments, with blanks between them.
    fn command(&self, tool: Tool, words: &str) -> Command {
        let mut command = self.tools.compose(tool);
        command.args(words.split(' ')).current_dir(&self.dir);
        command
    }

    fn run_on_both(&self, words: &str) -> Result<()> {
        TOOLS.into_iter().try_for_each(|tool| run_command(&mut self.command(tool, words)))
    }

    fn time(&self, tool: Tool, words: &str) -> Result<Duration> {
        timed(&mut self.command(tool, words))
    }
}

/// The median times of the [`TOOLS`], which take turns.
fn medians(rounds: usize, mut measure: impl FnMut(Tool, usize) -> Result<Duration>) -> Result<[Duration; 2]> {
    let mut times = [Vec::new(), Vec::new()];
    for round in 0..rounds {
        for (tool, times) in TOOLS.into_iter().zip(&mut times) {
            times.push(measure(tool, round)?);
        }
    }
    Ok(times.map(|times| percentile(&times, 50)))
}

/// Prints a time that has an aim of its own, and Docker Compose's.
fn report(figures: &mut Figures, what: &str, [ours, theirs]: [Duration; 2], aim: Duration) {
    figures.aim(what, ours, aim);
    figures.note("the same with Docker Compose", &millis(theirs));
}
