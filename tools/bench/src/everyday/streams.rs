//! The delay of `logs -f`, 500 MB through `exec` and `cp`, and `start`.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};

use super::{Project, medians, report, with_tools};
use crate::cluster::{pause, run_command, timed};
use crate::compose_tools::{ComposeTools, TOOLS, Tool};
use crate::figures::{Figures, Limits, millis};

const BYTES: u64 = 500 << 20;
const LIMITS: Limits = Limits { aim: 0.8, bound: 2.0 };

pub fn run(figures: &mut Figures) -> Result<()> {
    with_tools(figures, |figures, tools| {
        compare_commands(figures, tools)?;
        compare_delays(figures, tools)
    })
}

fn compare_commands(figures: &mut Figures, tools: &ComposeTools) -> Result<()> {
    let project = Project::create(tools, "pipes", "command: /bin/sleep 999, mem_limit: 2g")?;
    let file = project.dir.join("large");
    io::copy(&mut File::open("/dev/urandom")?.take(BYTES), &mut File::create(&file)?)?;
    run_command(&mut Command::new("sync"))?;
    project.run_on_both("up -d")?;

    let mut compare = |what: &str, measure: &dyn Fn(Tool) -> Result<Duration>| {
        let [ours, theirs] = medians(5, |tool, _| measure(tool))?;
        figures.note(what, &format!("{}; Docker Compose: {}", millis(ours), millis(theirs)));
        figures.at_most(&format!("{what} / Docker Compose"), ours.div_duration_f64(theirs), LIMITS);
        anyhow::Ok(())
    };
    compare("500 MB into exec", &|tool| {
        let mut command = project.command(tool, "exec -T web /bin/sh -c");
        time_piped(command.arg("/bin/busybox cat >/dev/null").stdin(File::open(&file)?))
    })?;
    compare("500 MB out of exec", &|tool| {
        time_piped(
            project
                .command(tool, "exec -T web /bin/busybox dd if=/dev/zero bs=1M count=500")
                .stdin(Stdio::null()),
        )
    })?;
    compare("500 MB through cp", &|tool| {
        let time = project.time(tool, "cp large web:/large")?;
        run_command(&mut project.command(tool, "exec -T web /bin/busybox rm /large")).map(|()| time)
    })?;
    compare("start", &|tool| {
        run_command(&mut project.command(tool, "stop"))?;
        timed(&mut project.command(tool, "start"))
    })?;
    project.run_on_both("down")
}

/// Times a command whose output is discarded.
fn time_piped(command: &mut Command) -> Result<Duration> {
    let began = Instant::now();
    let status = command.stdout(Stdio::null()).stderr(Stdio::null()).status()?;
    ensure!(status.success(), "{command:?} has failed");
    Ok(began.elapsed())
}

/// From the writing of a line to its arrival. The container copies lines from a FIFO.
fn compare_delays(figures: &mut Figures, tools: &ComposeTools) -> Result<()> {
    let fifo = |tool: Tool| tools.dir.join(format!("{tool:?}.fifo"));
    let project =
        Project::create(tools, "follow", "command: /bin/busybox cat /in, volumes: ['${FIFO:-/}:/in']")?;

    let mut followers = Vec::new();
    for tool in TOOLS {
        run_command(Command::new("mkfifo").arg("--mode=666").arg(fifo(tool)))?;
        let input = File::options().read(true).write(true).open(fifo(tool))?;
        run_command(project.command(tool, "up -d").env("FIFO", fifo(tool)))?;

        let mut logs =
            project.command(tool, "logs -f").stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        let lines = BufReader::new(logs.stdout.take().context("no pipe")?).lines();
        followers.push((input, lines, logs));
    }

    let mut measure = |rounds: usize, silence: Duration| {
        medians(rounds, |tool, _| {
            let (input, lines, _) = &mut followers[usize::from(tool == Tool::Docker)];
            if tool == Tool::Tepui {
                pause(silence);
            }
            let began = Instant::now();
            input.write_all(b"line\n")?;
            lines.next().context("`logs -f` has ended")??;
            Ok(began.elapsed())
        })
    };
    let aim = Duration::from_millis(10);
    let measured = measure(50, Duration::from_millis(50))
        .and_then(|busy| Ok([busy, measure(1, Duration::from_secs(62))?]));
    for (_, _, logs) in &mut followers {
        logs.kill()?;
        logs.wait()?;
    }

    let [busy, quiet] = measured?;
    report(figures, "delay of logs -f", busy, aim);
    report(figures, "delay of logs -f after a quiet minute", quiet, aim);
    project.run_on_both("down")?;
    Ok(TOOLS.into_iter().try_for_each(|tool| fs::remove_file(fifo(tool)))?)
}
