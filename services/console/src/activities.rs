//! Runs the work behind a button, which may outlast its request: rollbacks, backups and restores, and their previews.
//!
//! Each has a thread of its own. The planner computes for long without yielding, and the ingress shares this process.
//! Activities are only in memory; their results are also in the stack's history and in the audit log.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use client::delegated::RequestError;
use http::StatusCode;
use locking::lock;
use ring::rand::{SystemRandom, generate};
use stack::progress::{self, Progress};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc, oneshot};

use crate::frame::NavItem;
use crate::pages::shortened;

/// Maximum numbers of previews and of activities that run at the same time.
const MAX_PREVIEWS: usize = 8;
const MAX_RUNNING: usize = 32;
/// Maximum number of activities whose page exists.
const MAX_KEPT: usize = 100;
/// An activity keeps this many of its last lines, each with at most `MAX_WIDTH` characters.
const MAX_LINES: usize = 300;
const MAX_WIDTH: usize = 1000;
const PREVIEW_TIMEOUT: Duration = Duration::from_secs(60);
/// As for the main thread of the CLI, which runs the same code.
const STACK_BYTES: usize = 8 << 20;

/// An error with the status of its page.
#[derive(Debug, thiserror::Error)]
#[error("{1}")]
pub struct Refusal(pub StatusCode, pub String);

impl Refusal {
    pub fn needs_editor(path: &str) -> Refusal {
        Refusal(StatusCode::FORBIDDEN, format!("It needs the role edit at {path}."))
    }
}

/// What an activity's page says besides the progress.
#[derive(Debug)]
pub struct About {
    pub title: String,
    pub nav_item: NavItem,
    /// The name of the only user who sees it.
    pub owner: String,
    /// The page of what it changes.
    pub back: String,
    /// The page from which it is resumed or repeated.
    pub again: String,
}

/// What a piece of work has reported so far.
#[derive(Clone, Debug, Default)]
pub struct Report {
    pub lines: VecDeque<String>,
    /// How far a copy has got.
    pub meter: Option<String>,
    /// The ids of the copies that have the data from before a volume's restore.
    pub replaced: Option<String>,
    /// Set at the end.
    pub outcome: Option<Result<String, String>>,
}

impl Report {
    fn add(&mut self, progress: Progress) {
        let text = match progress {
            Progress::Note(text) | Progress::Result(text) | Progress::Waiting { reason: text } => text,
            Progress::Warning(text) => format!("warning: {text}"),
            Progress::Output { workload, file, lines } => {
                format!("{workload}: the end of its {file}:\n    {}", lines.join("\n    "))
            }
            Progress::Copying { volume, amount } => return self.meter = Some(format!("{volume}: {amount}")),
            Progress::Replaced { ids } => return self.replaced = Some(ids),
            Progress::CopyEnded => return self.meter = None,
        };
        self.lines.extend(text.lines().map(|line| shortened(line, MAX_WIDTH)));
        self.lines.drain(..self.lines.len().saturating_sub(MAX_LINES));
    }
}

#[derive(Debug)]
pub struct Activity {
    id: String,
    pub about: About,
    report: Mutex<Report>,
}

impl Activity {
    pub fn link(&self) -> String {
        format!("/ui/activity/{}", self.id)
    }

    pub fn report(&self) -> Report {
        lock(&self.report).clone()
    }

    fn is_running(&self) -> bool {
        lock(&self.report).outcome.is_none()
    }
}

type List = Arc<Mutex<VecDeque<Arc<Activity>>>>;

/// Separates the checks of an activity, whose failure refuses the request, from its changes.
pub struct Gate {
    activity: Arc<Activity>,
    list: List,
    answer: mpsc::UnboundedSender<Result<(), RequestError>>,
}

impl Gate {
    /// Gives the activity its page, and sends the browser there.
    pub fn open(self) {
        let mut list = lock(&self.list);
        if list.len() >= MAX_KEPT
            && let Some(oldest) = list.iter().position(|activity| !activity.is_running())
        {
            list.remove(oldest);
        }
        list.push_back(self.activity);
        // The browser may have left.
        let _ = self.answer.send(Ok(()));
    }
}

#[derive(Debug)]
pub struct Activities {
    previews: Arc<Semaphore>,
    running: Arc<Semaphore>,
    /// Oldest first.
    list: List,
}

impl Default for Activities {
    fn default() -> Activities {
        let [previews, running] = [MAX_PREVIEWS, MAX_RUNNING].map(|count| Arc::new(Semaphore::new(count)));
        Activities { previews, running, list: List::default() }
    }
}

impl Activities {
    pub fn find(&self, id: &str, owner: &str) -> Option<Arc<Activity>> {
        lock(&self.list).iter().find(|activity| activity.id == id && activity.about.owner == owner).cloned()
    }

    /// The page of this user's activity that is changing what the page `back` shows.
    pub fn link_of_running(&self, back: &str, owner: &str) -> Option<String> {
        let list = lock(&self.list);
        let mut owned =
            list.iter().filter(|activity| activity.about.back == back && activity.about.owner == owner);
        owned.rfind(|activity| activity.is_running()).map(|activity| activity.link())
    }

    /// Runs work that changes nothing, and returns its result with the lines that it has reported.
    pub async fn preview<T: Send + 'static>(
        &self,
        work: impl AsyncFnOnce() -> anyhow::Result<T> + Send + 'static,
    ) -> Result<(T, Vec<String>), RequestError> {
        let report = Arc::new(Mutex::new(Report::default()));
        let shared = report.clone();
        let (mut sender, receiver) = oneshot::channel();

        spawn(&self.previews, async move || {
            let work = progress::observe(move |progress| lock(&shared).add(progress), Box::pin(work()));
            let result = tokio::select! {
                result = work => result.map_err(|error| refusal(&error)),
                () = tokio::time::sleep(PREVIEW_TIMEOUT) => Err(unavailable("The servers didn't answer within a minute.")),
                () = sender.closed() => return,
            };
            let _ = sender.send(result);
        })?;

        let value = receiver.await.map_err(|_| crashed())??;
        Ok((value, lock(&report).lines.drain(..).collect()))
    }

    /// Starts work, and returns the link to its page once it has opened the gate. The work returns its result in words.
    pub async fn start(
        &self,
        about: About,
        work: impl AsyncFnOnce(Gate) -> anyhow::Result<String> + Send + 'static,
    ) -> Result<String, RequestError> {
        let id = hex::encode(generate::<[u8; 16]>(&SystemRandom::new()).map_err(|_| crashed())?.expose());
        let activity = Arc::new(Activity { id, about, report: Mutex::default() });
        let link = activity.link();
        let (answer, mut answers) = mpsc::unbounded_channel();
        let gate = Gate { activity: activity.clone(), list: self.list.clone(), answer: answer.clone() };

        spawn(&self.running, async move || {
            let ending = Ending(activity.clone());
            let observer = move |progress| lock(&activity.report).add(progress);
            let result = progress::observe(observer, Box::pin(work(gate))).await;
            if let Err(error) = &result {
                // Nobody listens after the gate has opened.
                let _ = answer.send(Err(refusal(error)));
            }
            lock(&ending.0.report).outcome = Some(result.map_err(|error| describe(&error)));
        })?;

        answers.recv().await.ok_or_else(crashed)?.map(|()| link)
    }
}

/// Gives an activity an outcome if it panics.
struct Ending(Arc<Activity>);

impl Drop for Ending {
    fn drop(&mut self) {
        lock(&self.0.report).outcome.get_or_insert_with(|| Err(crashed().text()));
    }
}

/// Runs work on a new thread, if `limit` has a permit for it.
fn spawn(limit: &Arc<Semaphore>, work: impl AsyncFnOnce() + Send + 'static) -> Result<(), RequestError> {
    let busy = || {
        unavailable("This server is busy with other rollbacks, backups or restores. Try again in a moment.")
    };
    let permit = limit.clone().try_acquire_owned().map_err(|_| busy())?;
    let runtime = Handle::current();

    let thread = std::thread::Builder::new().name("console".to_owned()).stack_size(STACK_BYTES);
    let run = move || {
        runtime.block_on(work());
        drop(permit);
    };
    thread.spawn(run).map(drop).map_err(|_| busy())
}

fn unavailable(why: &str) -> RequestError {
    RequestError::Refused(StatusCode::SERVICE_UNAVAILABLE, why.to_owned())
}

fn crashed() -> RequestError {
    RequestError::Refused(
        StatusCode::INTERNAL_SERVER_ERROR,
        "Internal error; see the server's log.".to_owned(),
    )
}

/// The text of an error, without the CLI's prefix on its further lines.
pub fn describe(error: &anyhow::Error) -> String {
    format!("{error:#}").replace("\ntepui: ", "\n")
}

fn refusal(error: &anyhow::Error) -> RequestError {
    let status = match (error.downcast_ref::<Refusal>(), error.downcast_ref::<client::Error>()) {
        (Some(Refusal(status, _)), _) => *status,
        (_, Some(client::Error::Refused { status: StatusCode::UNAUTHORIZED, .. })) => {
            return RequestError::Unauthorized;
        }
        (_, Some(client::Error::Refused { status, .. })) => *status,
        (_, Some(_)) => StatusCode::BAD_GATEWAY,
        (None, None) => StatusCode::CONFLICT,
    };
    RequestError::Refused(status, describe(error))
}

#[cfg(test)]
mod tests {
    use anyhow::bail;

    use super::*;

    fn about() -> About {
        let [title, owner, back, again] = ["Rollback", "dana", "/ui/stack/shop", ""].map(str::to_owned);
        About { title, nav_item: NavItem::Stacks, owner, back, again }
    }

    async fn outcome_of(activity: &Activity) -> Result<String, String> {
        loop {
            if let Some(outcome) = activity.report().outcome {
                return outcome;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    #[tokio::test]
    async fn a_failure_before_the_gate_refuses_the_request_and_leaves_no_page() {
        let activities = Activities::default();
        let refused = activities.start(about(), async |_| bail!(Refusal::needs_editor("/shop"))).await;

        assert_eq!(refused.unwrap_err().status(), StatusCode::FORBIDDEN);
        assert!(lock(&activities.list).is_empty());
    }

    #[tokio::test]
    async fn work_outlasts_its_request_and_only_its_owner_sees_it() {
        let activities = Activities::default();
        let (finish, finished) = oneshot::channel();
        let work = async |gate: Gate| {
            gate.open();
            finished.await?;
            (0..2 * MAX_LINES).for_each(progress::note);
            Ok("done".to_owned())
        };
        let link = activities.start(about(), work).await.unwrap();
        let id = link.rsplit('/').next().unwrap();
        assert!(
            activities.find(id, "eve").is_none()
                && activities.link_of_running("/ui/stack/shop", "eve").is_none()
        );
        assert_eq!(activities.link_of_running("/ui/stack/shop", "dana").as_ref(), Some(&link));

        finish.send(()).unwrap();
        let activity = activities.find(id, "dana").unwrap();
        assert_eq!(outcome_of(&activity).await.as_deref(), Ok("done"));
        assert_eq!(activity.report().lines[0], MAX_LINES.to_string());
        assert_eq!(activities.link_of_running("/ui/stack/shop", "dana"), None);
    }

    #[tokio::test]
    async fn a_panic_ends_the_activity() {
        let activities = Activities::default();
        let work = async |gate: Gate| -> anyhow::Result<String> {
            gate.open();
            panic!("on purpose")
        };
        let link = activities.start(about(), work).await.unwrap();

        let activity = activities.find(link.rsplit('/').next().unwrap(), "dana").unwrap();
        assert!(outcome_of(&activity).await.is_err());
    }
}
