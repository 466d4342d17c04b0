//! Copies the process table out of a container. Like a copy of files, it needs no program of the image.

use std::fs;
use std::io::{self, Write as _};
use std::time::SystemTime;

/// Like [`crate::PROGRAM`], without arguments. It prints a line for each process, with [`COLUMNS`] between tabs.
pub const PROGRAM: &str = "tepui-ps";
/// The columns of `ps -ef`. The ids are those in the container, and `STIME` is in UTC.
pub const COLUMNS: [&str; 8] = ["UID", "PID", "PPID", "C", "STIME", "TTY", "TIME", "CMD"];

/// Linux: `USER_HZ`.
const TICKS_PER_SECOND: u64 = 100;
/// Linux: the major device number of pseudo-terminals.
const PTS_MAJOR: u64 = 136;
const DAY: u64 = 86_400;
/// The indices of fields of `/proc/PID/stat`, counted from the one after the name.
const PARENT: usize = 1;
const TERMINAL: usize = 4;
const USER_TICKS: usize = 11;
const SYSTEM_TICKS: usize = 12;
const START_TICKS: usize = 19;

/// The current time, in seconds.
struct Clock {
    since_boot: u64,
    since_1970: u64,
}

/// The files of a process in `/proc`.
struct ProcessFiles {
    stat: String,
    status: String,
    cmdline: String,
}

/// Runs in the container; returns the exit code.
pub fn run(_: &[String]) -> i32 {
    let printed = list().and_then(|text| crate::standard(io::stdout())?.write_all(text.as_bytes()));
    if let Err(error) = &printed {
        eprintln!("failed to list the processes in /proc: {error}");
    }
    printed.is_err().into()
}

fn list() -> io::Result<String> {
    let uptime = fs::read_to_string("/proc/uptime")?;
    let clock = Clock {
        since_boot: uptime.split('.').next().unwrap_or_default().parse().map_err(io::Error::other)?,
        since_1970: SystemTime::UNIX_EPOCH.elapsed().map_err(io::Error::other)?.as_secs(),
    };
    let entries = fs::read_dir("/proc")?.flatten();
    let mut pids: Vec<u32> = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
    pids.sort_unstable();
    // A process may exit meanwhile.
    Ok(pids.into_iter().filter_map(|pid| line(pid, &read(pid).ok()?, &clock)).collect())
}

fn read(pid: u32) -> io::Result<ProcessFiles> {
    let text = |name| {
        fs::read(format!("/proc/{pid}/{name}")).map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
    };
    Ok(ProcessFiles { stat: text("stat")?, status: text("status")?, cmdline: text("cmdline")? })
}

/// Formats one process as a line of [`COLUMNS`]. None for the container's init, whose arguments repeat the command.
fn line(pid: u32, files: &ProcessFiles, clock: &Clock) -> Option<String> {
    if pid == 1 && files.cmdline.starts_with("tepui-init\0") {
        return None;
    }

    // The name is in parentheses and may contain any character, so it ends at the last `)`.
    let (name, fields) = files.stat.split_once('(')?.1.rsplit_once(')')?;
    let number = |index: usize| fields.split_whitespace().nth(index)?.parse::<u64>().ok();
    let ids = files.status.lines().find_map(|line| line.strip_prefix("Uid:"))?;
    let effective_uid = ids.split_whitespace().nth(1)?;

    let cpu_seconds = number(USER_TICKS)?.saturating_add(number(SYSTEM_TICKS)?) / TICKS_PER_SECOND;
    let age = clock.since_boot.saturating_sub(number(START_TICKS)? / TICKS_PER_SECOND);
    let start = clock.since_1970.saturating_sub(age) % DAY;
    let start = if age < DAY {
        format!("{:02}:{:02}", start / 3600, start / 60 % 60)
    } else {
        format!("{}d", age / DAY)
    };

    let terminal = match number(TERMINAL)? {
        device if device >> 8 == PTS_MAJOR => format!("pts/{}", device & 0xff),
        _ => "?".to_owned(),
    };
    let command = match files.cmdline.trim_end_matches('\0') {
        "" => format!("[{name}]"),
        arguments => arguments.to_owned(),
    };

    Some(format!(
        "{effective_uid}\t{pid}\t{}\t{}\t{start}\t{terminal}\t{:02}:{:02}:{:02}\t{}\n",
        number(PARENT)?,
        cpu_seconds * 100 / age.max(1),
        cpu_seconds / 3600,
        cpu_seconds / 60 % 60,
        cpu_seconds % 60,
        command.replace(['\0', '\t', '\n'], " ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_one_line_whatever_its_name_and_arguments() {
        let files = |cmdline: &str| ProcessFiles {
            stat: "7 (a) b) S 2 7 7 34817 7 0 0 0 0 0 6000 500 0 0 20 0 1 0 10000 0".to_owned(),
            status: "Name:\ta\nUid:\t0\t33\t33\t33\n".to_owned(),
            cmdline: cmdline.to_owned(),
        };
        let clock = Clock { since_boot: 750, since_1970: DAY + 3600 + 650 };
        let of = |pid, cmdline| line(pid, &files(cmdline), &clock);
        assert_eq!(of(7, "sh\0-c\0a\nb\0").unwrap(), "33\t7\t2\t10\t01:00\tpts/1\t00:01:05\tsh -c a b\n");
        assert!(of(7, "").unwrap().ends_with("\t[a) b]\n"));
        assert_eq!(of(1, "tepui-init\0sh\0"), None);
    }
}
