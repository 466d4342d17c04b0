//! The state of one job, and the client's end of its stream. The stream is never stored: chunks have offsets, and
//! the last one can be repeated.

use std::collections::VecDeque;
use std::io::{self, Read as _, Write as _};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use locking::lock;
use model::releases::ReleaseTag;
use model::volumes::transfers::{CHUNK_BYTES, Progress, Step, Transfer};
use tokio::sync::watch;

use super::moves::MOVE_TIME;
use super::staging::Staging;
use super::{Result, TICK, refused};
use crate::service::random::random;

/// How long streams and staged data wait for a command to be repeated.
const RESUME_TIME: Duration = Duration::from_secs(15 * 60);
/// How long other results are kept.
const RESULT_TIME: Duration = Duration::from_secs(180);
/// How long a request for a chunk waits for the job.
const CHUNK_TIME: Duration = Duration::from_secs(10);
/// The same for a move, whose stream pauses until the volume is sealed.
const MOVE_CHUNK_TIME: Duration = Duration::from_millis(200);
const MAX_FOLLOWERS: usize = 16;
/// The start of every run. It marks those whose installs leave receipts, which stored operations may lack.
pub(super) const RUN_PREFIX: &str = "r";

pub(crate) struct Job {
    step: Step,
    pub(super) progress: watch::Sender<Progress>,
    /// Complete data that waits to be installed.
    pub(super) staged: Mutex<Option<Staging>>,
    /// The release that all of its orders have named. A deploy may begin while a backup copies ahead.
    pub(super) release: Mutex<Option<ReleaseTag>>,
    requests: Mutex<VecDeque<u64>>,
    touched: Mutex<Instant>,
    is_cancelled: AtomicBool,
    has_whole_input: AtomicBool,
    stream: Option<UnixStream>,
    /// The last chunk that was read. Its lock serializes the requests.
    last: Mutex<Bytes>,
}

fn is_transient(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted)
}

impl Job {
    /// Creates a job, and returns it with the end of the stream that its thread uses.
    pub(super) fn open(transfer: &Transfer) -> io::Result<(Job, UnixStream)> {
        let (client_end, job_end) = UnixStream::pair()?;
        let is_move = matches!(transfer.step, Step::Send | Step::Receive);
        let client_timeout = if transfer.step == Step::Send { MOVE_CHUNK_TIME } else { CHUNK_TIME };
        for (end, timeout) in
            [(&client_end, client_timeout), (&job_end, if is_move { MOVE_TIME } else { RESUME_TIME })]
        {
            end.set_read_timeout(Some(timeout))?;
            end.set_write_timeout(Some(timeout))?;
        }
        if transfer.step == Step::Export {
            // The next chunk is packed while the last one travels. Only root may exceed the system's limit.
            let _ = rustix::net::sockopt::set_socket_send_buffer_size_force(&job_end, CHUNK_BYTES);
        }

        let run = format!("{RUN_PREFIX}{}", hex::encode(random::<8>()));
        let job = Job {
            step: transfer.step.clone(),
            progress: watch::Sender::new(Progress { run, ..Progress::default() }),
            staged: Mutex::default(),
            release: Mutex::default(),
            requests: Mutex::new(VecDeque::from([transfer.request])),
            touched: Mutex::new(Instant::now()),
            is_cancelled: AtomicBool::new(false),
            has_whole_input: AtomicBool::new(false),
            stream: (is_move || matches!(transfer.step, Step::Export | Step::Import)).then_some(client_end),
            last: Mutex::default(),
        };
        Ok((job, job_end))
    }

    /// Whether a request waits a moment for the job to finish. A streaming job can't finish before its client continues.
    pub(super) fn delays_answers(&self, is_new: bool) -> bool {
        match self.step {
            Step::Send => false,
            Step::Receive => self.has_whole_input.load(Ordering::Relaxed),
            _ => !is_new || self.stream.is_none(),
        }
    }

    pub(super) fn is_running(&self) -> bool {
        self.progress.borrow().outcome.is_none()
    }

    pub(super) fn is_staged(&self) -> bool {
        lock(&self.staged).is_some()
    }

    pub(super) fn touch(&self) {
        *lock(&self.touched) = Instant::now();
    }

    /// Whether the job has finished, and no request has touched it for as long as its result or staged data is kept.
    pub(super) fn is_abandoned(&self) -> bool {
        let limit = if self.is_staged() { RESUME_TIME } else { RESULT_TIME };
        !self.is_running() && lock(&self.touched).elapsed() > limit
    }

    /// Whether an export has finished, but its client has not yet read to the end.
    fn has_unread_end(&self) -> bool {
        // `last` is locked during a read, and is empty before the first chunk and once the end was read.
        let is_reading = !self.last.try_lock().is_ok_and(|last| last.is_empty());
        self.step == Step::Export && is_reading && self.check_outcome().is_ok()
    }

    /// Lets a request follow this job, and returns whether it may. A new request joins only a job that still runs or has data
    /// in transit, so it never gets an earlier result.
    pub(super) fn join(&self, transfer: &Transfer) -> bool {
        let mut requests = lock(&self.requests);
        let is_known = requests.contains(&transfer.request);
        let is_open = self.is_running() || self.is_staged() || self.has_unread_end();
        let joins = self.step == transfer.step && (is_known || is_open);
        if joins && !is_known {
            requests.push_front(transfer.request);
            requests.truncate(MAX_FOLLOWERS);
        }
        self.touch();
        joins
    }

    pub(super) fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::Relaxed);
        if let Some(stream) = &self.stream {
            // The job may have closed it.
            let _ = stream.shutdown(Shutdown::Both);
        }
    }

    /// Fails once the job is cancelled.
    pub(super) fn require_wanted(&self) -> Result<()> {
        if self.is_cancelled.load(Ordering::Relaxed) {
            Err(refused("the transfer was cancelled"))
        } else {
            Ok(())
        }
    }

    /// Polls a condition. Returns false if it doesn't hold in time.
    pub(super) fn wait(
        &self,
        timeout: Duration,
        mut condition: impl FnMut() -> Result<bool>,
    ) -> Result<bool> {
        let began = Instant::now();
        loop {
            self.require_wanted()?;
            let is_done = condition()?;
            if is_done || began.elapsed() >= timeout {
                return Ok(is_done);
            }
            // Frozen containers wait for the end of a copy, so a short one is noticed sooner.
            std::thread::park_timeout((began.elapsed() / 50).clamp(TICK / 20, TICK));
        }
    }

    /// Fails if the job has failed. A job that still runs passes.
    fn check_outcome(&self) -> Result<()> {
        self.progress.borrow().outcome.clone().transpose().map(drop).map_err(refused)
    }

    /// The client's end of the stream, if the job's step is one of these.
    fn stream_for(&self, steps: &[Step]) -> Result<&UnixStream> {
        match &self.stream {
            Some(stream) if steps.contains(&self.step) => Ok(stream),
            _ => Err(refused("this job has no such stream")),
        }
    }

    /// The chunk of an export at an offset: empty at the end, `None` if it isn't ready yet. Blocks.
    pub(crate) fn read(&self, offset: u64) -> Result<Option<Bytes>> {
        let stream = self.stream_for(&[Step::Export, Step::Send])?;
        let Ok(mut last_chunk) = self.last.try_lock() else { return Ok(None) };

        // A client that has missed the last chunk, or its end, gets that again.
        let bytes_behind = self.progress.borrow().bytes.checked_sub(offset);
        let start = bytes_behind
            .and_then(|bytes_behind| last_chunk.len().checked_sub(usize::try_from(bytes_behind).ok()?));
        let start = start.ok_or_else(|| refused("the copy can't be resumed; start it again"))?;
        if start < last_chunk.len() {
            return Ok(Some(last_chunk.slice(start..)));
        }

        // The buffer is reused: mimalloc keeps up to 100 blocks of a thread that other threads have freed.
        let mut chunk = Vec::from(std::mem::take(&mut *last_chunk));
        chunk.clear();
        chunk.reserve_exact(CHUNK_BYTES);
        let read = stream.take(CHUNK_BYTES as u64).read_to_end(&mut chunk);
        self.check_outcome()?;
        match read {
            Err(error) if !is_transient(&error) => return Err(error.into()),
            Err(_) if chunk.is_empty() => return Ok(None),
            Ok(0) if self.is_running() => return Err(refused("the transfer was cancelled")),
            _ => {}
        }

        self.progress.send_modify(|progress| progress.bytes += chunk.len() as u64);
        if !chunk.is_empty() {
            *last_chunk = chunk.into();
        }
        Ok(Some(last_chunk.clone()))
    }

    /// Adds a chunk to an import; an empty one ends it. Returns false if it has to be sent again. Blocks.
    pub(crate) fn write(&self, offset: u64, chunk: &[u8]) -> Result<bool> {
        let mut stream = self.stream_for(&[Step::Import, Step::Receive])?;
        let Ok(_turn) = self.last.try_lock() else { return Ok(false) };
        self.check_outcome()?;

        let already_written = self
            .progress
            .borrow()
            .bytes
            .checked_sub(offset)
            .and_then(|overlap| usize::try_from(overlap).ok());
        let already_written =
            already_written.ok_or_else(|| refused("a part of the archive is missing; repeat the command"))?;

        if chunk.is_empty() {
            self.has_whole_input.store(true, Ordering::Relaxed);
            stream.shutdown(Shutdown::Write)?;
        }

        let mut rest = chunk.get(already_written..).unwrap_or_default();
        while !rest.is_empty() {
            match stream.write(rest) {
                Ok(length) => {
                    self.progress.send_modify(|progress| progress.bytes += length as u64);
                    rest = &rest[length..];
                }
                Err(error) if is_transient(&error) => return Ok(false),
                Err(error) => return self.check_outcome().and(Err(error.into())),
            }
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use model::volumes::transfers::VolumeRef;

    use super::*;

    fn transfer(step: Step, request: u64) -> Transfer {
        Transfer {
            agent_id: String::new(),
            volume: VolumeRef::default(),
            job: String::new(),
            request,
            step,
            max_pause: None,
        }
    }

    #[test]
    fn repeated_chunks_arrive_once() {
        let (job, far) = Job::open(&transfer(Step::Import, 1)).unwrap();
        assert!(job.write(1, b"b").is_err());
        for (offset, chunk) in [(0, "abc"), (0, "abc"), (2, "cd"), (4, "")] {
            assert!(job.write(offset, chunk.as_bytes()).unwrap());
        }
        assert_eq!(io::read_to_string(far).unwrap(), "abcd");
    }

    #[test]
    fn a_finished_export_resumes_until_its_end_is_read() {
        let (job, mut far) = Job::open(&transfer(Step::Export, 1)).unwrap();
        far.write_all(b"abc").unwrap();
        job.progress.send_modify(|now| now.outcome = Some(Ok(String::new())));
        far.shutdown(Shutdown::Write).unwrap();
        for (offset, rest) in [(0, "abc"), (1, "bc"), (3, "")] {
            assert_eq!(job.read(offset).unwrap().unwrap(), rest);
            assert_eq!(job.join(&transfer(Step::Export, 2 + offset)), !rest.is_empty());
        }
    }

    #[test]
    fn a_new_request_joins_a_running_job_but_gets_no_old_result() {
        let (job, _) = Job::open(&transfer(Step::Backup, 1)).unwrap();
        assert!(job.join(&transfer(Step::Backup, 2)));
        job.progress.send_modify(|now| now.outcome = Some(Ok(String::new())));
        assert_eq!([1, 2, 3].map(|request| job.join(&transfer(Step::Backup, request))), [true, true, false]);
    }
}
