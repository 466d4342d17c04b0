//! Makes the wall clock jump while processes run: libfaketime, controlled by a file, for one process; a preloaded
//! library of our own for a process and all its children, whatever environment they get.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::OrFail;
use crate::process::check_output;

/// The wall clock of processes that are started with [`WallClock::environment`].
#[derive(Debug)]
pub struct WallClock {
    file: PathBuf,
}

impl WallClock {
    /// A clock that shows the right time. The file must not exist yet.
    #[track_caller]
    pub fn new(file: PathBuf) -> WallClock {
        let clock = WallClock { file };
        clock.jump("+0");
        clock
    }

    /// The path of libfaketime in Debian's package, if it is installed.
    pub fn library() -> Option<PathBuf> {
        let directories = fs::read_dir("/usr/lib").ok()?.flatten();
        let mut found = directories.map(|directory| directory.path().join("faketime/libfaketime.so.1"));
        found.find(|library| library.is_file())
    }

    /// Environment variables that put a process under this clock. Its monotonic clock is not changed.
    #[track_caller]
    pub fn environment(&self) -> Vec<(String, String)> {
        let text = |path: &Path| path.to_string_lossy().into_owned();
        let library = WallClock::library().or_fail("libfaketime; install Debian's package faketime");
        let pairs = [
            ("LD_PRELOAD", text(&library)),
            ("FAKETIME_TIMESTAMP_FILE", text(&self.file)),
            ("FAKETIME_NO_CACHE", "1".to_owned()),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
            // File times and waits keep following the kernel's clock.
            ("NO_FAKE_STAT", "1".to_owned()),
            ("FAKETIME_DONT_RESET", "1".to_owned()),
        ];
        pairs.map(|(name, value)| (name.to_owned(), value)).to_vec()
    }

    /// Sets the clock's offset from the right time, such as `+1d` or `-10y`.
    #[track_caller]
    pub fn jump(&self, by: &str) {
        // Renamed into place, so that no process reads a half-written file.
        let temporary = self.file.with_extension("new");
        fs::write(&temporary, format!("{by}\n")).or_fail(temporary.display());
        fs::rename(&temporary, &self.file).or_fail(self.file.display());
    }
}

/// Source of the library: adds the seconds in a file to the wall clock and leaves all other clocks alone.
const LIBRARY_SOURCE: &str = r#"
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

static long shift(void) {
    char text[32] = "";
    int file = syscall(SYS_openat, AT_FDCWD, CLOCK_FILE, O_RDONLY | O_CLOEXEC, 0);
    if (file < 0) return 0;
    syscall(SYS_read, file, text, sizeof text - 1);
    syscall(SYS_close, file);
    return atol(text);
}

int clock_gettime(clockid_t id, struct timespec *now) {
    int failed = syscall(SYS_clock_gettime, id, now);
    if (!failed && id == CLOCK_REALTIME) now->tv_sec += shift();
    return failed;
}

int gettimeofday(struct timeval *restrict now, void *restrict zone) {
    struct timespec fine;
    clock_gettime(CLOCK_REALTIME, &fine);
    now->tv_sec = fine.tv_sec;
    now->tv_usec = fine.tv_nsec / 1000;
    return 0;
}

time_t time(time_t *into) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (into) *into = now.tv_sec;
    return now.tv_sec;
}
"#;

/// The wall clock of a program and all its children, including keepers of containers, which have an empty environment:
/// the program gets a mount namespace in which the dynamic linker preloads the library.
#[derive(Debug)]
pub struct HostClock {
    dir: PathBuf,
}

impl HostClock {
    /// A clock that shows the right time, with its files in a new directory.
    #[track_caller]
    pub fn new(dir: PathBuf) -> HostClock {
        fs::create_dir_all(dir.join("etc")).or_fail(dir.display());
        let clock = HostClock { dir };
        clock.jump(0);
        let (source, library) = (clock.dir.join("clock.c"), clock.dir.join("clock.so"));
        fs::write(&source, LIBRARY_SOURCE).or_fail(source.display());
        let file = format!("-DCLOCK_FILE=\"{}\"", clock.dir.join("seconds").display());
        check_output(
            Command::new("cc").args(["-shared", "-fPIC", "-O1", &file, "-o"]).arg(&library).arg(&source),
        );
        let preload = clock.dir.join("etc/ld.so.preload");
        fs::write(&preload, format!("{}\n", library.display())).or_fail(preload.display());
        clock
    }

    /// A command prefix (program and arguments) that starts another program under this clock.
    pub fn command_prefix(&self) -> Vec<String> {
        let script = "mount -t overlay -o \"lowerdir=$1:/etc\" tepui-clock /etc && shift && exec \"$@\"";
        let words = ["unshare", "--mount", "--propagation", "private", "sh", "-c", script, "sh"];
        let etc = self.dir.join("etc").to_string_lossy().into_owned();
        words.map(str::to_owned).into_iter().chain([etc]).collect()
    }

    /// Sets the clock's offset from the right time, in seconds.
    #[track_caller]
    pub fn jump(&self, seconds: i64) {
        // Renamed into place, so that no process reads a half-written file.
        let (temporary, file) = (self.dir.join("seconds.new"), self.dir.join("seconds"));
        fs::write(&temporary, format!("{seconds}\n")).or_fail(temporary.display());
        fs::rename(&temporary, &file).or_fail(file.display());
    }
}
