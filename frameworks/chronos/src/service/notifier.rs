//! Notifies the owners of jobs of failures by webhooks.

use std::time::Duration;

use background::JoinSet;
use model::chat::defuse;
use model::flags::{BadFlag, Setting};
use reqwest::{Client, Url};
use scheduling::TermEnd;
use scheduling::milli::decimal;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::Flags;
use crate::logic::{HistoryEntry, Notice, NoticeKind, Time};

/// Capacity of a notification queue. Further notifications are dropped and logged.
pub(super) const MAX_WAITING_NOTICES: usize = 1000;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_DELAYS: [Duration; 3] = [Duration::from_secs(1), Duration::from_secs(5), Duration::from_secs(30)];

#[derive(Clone, Debug, Default)]
pub struct Webhooks {
    /// Receives all fields of a notification.
    http: Option<Url>,
    /// User and password for `http`.
    credentials: Option<(String, String)>,
    /// Chat webhooks, which receive a text.
    chats: Vec<Url>,
    cluster: Option<String>,
}

impl Webhooks {
    pub(super) fn from_flags(flags: &Flags) -> Result<Webhooks, BadFlag> {
        let url = |flag: &Setting<Option<String>>| {
            let read = |text: &str| {
                let url = Url::parse(text).ok().filter(|url| ["http", "https"].contains(&url.scheme()));
                url.ok_or_else(|| {
                    flag.invalid_value(text, "expected a URL that begins with http:// or https://")
                })
            };
            flag.trimmed().map(read).transpose()
        };
        let flag = &flags.http_notification_credentials;
        let credentials = |text: &str| {
            let credentials =
                text.split_once(':').map(|(user, password)| (user.to_owned(), password.to_owned()));
            credentials.ok_or_else(|| flag.invalid_value("…", "expected user:password"))
        };
        let chats = [url(&flags.slack_url)?, url(&flags.mattermost_url)?];
        Ok(Webhooks {
            http: url(&flags.http_notification_url)?,
            credentials: flag.trimmed().map(credentials).transpose()?,
            chats: chats.into_iter().flatten().collect(),
            cluster: flags.cluster_name.trimmed().map(str::to_owned),
        })
    }
}

/// Sends notifications in order, until the term is over. Each receiver has a queue of its own, so that a slow one
/// doesn't delay the others.
pub(super) async fn run(webhooks: Webhooks, mut notices: mpsc::Receiver<Box<Notice>>) -> TermEnd {
    let mut senders = JoinSet::new();
    let mut queue_for = |url: &Url, credentials: Option<(String, String)>| {
        let client = Client::builder().timeout(REQUEST_TIMEOUT).build().ok()?;
        let (queue, mut bodies) = mpsc::channel::<Value>(MAX_WAITING_NOTICES);
        let url = url.clone();
        senders.spawn(async move {
            while let Some(body) = bodies.recv().await {
                post(&client, &url, credentials.as_ref(), &body).await;
            }
        });
        Some(queue)
    };
    let http = webhooks.http.as_ref().and_then(|url| queue_for(url, webhooks.credentials.clone()));
    let chats: Vec<_> = webhooks.chats.iter().filter_map(|url| queue_for(url, None)).collect();

    while let Some(notice) = notices.recv().await {
        let (subject, message) = subject_and_text(&notice, webhooks.cluster.as_deref());
        tracing::info!(why = message, "{subject}");

        // One request per owner. Without owners, `split` yields one empty string, so a request is still sent.
        for owner in notice.state.spec.about.owner.split(',').map(str::trim) {
            http.iter().for_each(|queue| enqueue(queue, webhook_body(&notice, &subject, &message, owner)));
        }
        let text = if message.is_empty() { subject } else { format!("{subject}\n{}", defuse(&message)) };
        chats.iter().for_each(|queue| enqueue(queue, json!({"text": text})));
    }
    TermEnd::Lost("the outbox has stopped".to_owned())
}

fn enqueue(queue: &mpsc::Sender<Value>, body: Value) {
    if queue.try_send(body).is_err() {
        tracing::warn!(
            "{MAX_WAITING_NOTICES} notifications are queued for an unresponsive webhook; dropping one"
        );
    }
}

/// Posts a notification, with a retry after each of [`RETRY_DELAYS`]. The last failure is only logged.
async fn post(client: &Client, url: &Url, credentials: Option<&(String, String)>, body: &Value) {
    let mut delays = RETRY_DELAYS.iter();
    loop {
        let mut request = client.post(url.clone()).header("content-type", "application/json");
        if let Some((user, password)) = credentials {
            request = request.basic_auth(user, Some(password));
        }
        let why = match request.body(body.to_string()).send().await {
            Ok(answer) if answer.status().is_success() => return,
            Ok(answer) => answer.status().to_string(),
            // The URL may contain a secret.
            Err(error) => model::error_chain(&error.without_url()),
        };
        let host = url.host_str().unwrap_or_default();
        match delays.next() {
            Some(delay) => tokio::time::sleep(*delay).await,
            None => return tracing::warn!(host, why, "a notification could not be sent"),
        }
    }
}

/// Chronos: all values are strings, and `subject`, `message` and `to` are left out if they are empty.
fn webhook_body(notice: &Notice, subject: &str, message: &str, owner: &str) -> Value {
    let (record, spec) = (&notice.state.record, &notice.state.spec);
    let uris: Vec<&str> = spec.task.fetch.iter().map(|file| file.uri.as_str()).collect();
    let mut body = json!({
        "job": notice.job.as_str(),
        "command": spec.task.command,
        "cpus": decimal(spec.task.cpus),
        "mem": decimal(spec.task.mem),
        "softError": spec.soft_error.to_string(),
        "errorCount": record.errors.to_string(),
        "errorsSinceLastSuccess": record.errors_since_success.to_string(),
        "successCount": record.successes.to_string(),
        "lastError": Time::text_or_empty(record.last_error),
        "lastSuccess": Time::text_or_empty(record.last_success),
        "retries": spec.retries.to_string(),
        "executor": "",
        "executorFlags": "",
        "uris": uris.join(","),
    });

    for (name, text) in [("subject", subject), ("message", message), ("to", owner)] {
        if !text.is_empty() {
            body[name] = text.into();
        }
    }
    body
}

/// Subject and text of a notification, in Chronos' wording.
fn subject_and_text(notice: &Notice, cluster: Option<&str>) -> (String, String) {
    let (job, at) = (&notice.job, notice.at);
    let task_details = |entry: &HistoryEntry, summary: String| {
        let task = entry.task.as_ref().map_or("none", |task| task.id.as_str());
        format!("'{at}'. {summary}.\nTask id: {task}\n{}", entry.message).trim_end().to_owned()
    };

    let (summary, message) = match &notice.kind {
        NoticeKind::Failed(entry) => {
            let retries = format!("Retries attempted: {}", entry.attempts.saturating_sub(1));
            (format!("job '{job}' failed!"), task_details(entry, retries))
        }
        NoticeKind::Lost(entry) => {
            let why = "Its agent is gone, so it isn't known whether it succeeded".to_owned();
            (format!("job '{job}' is lost!"), task_details(entry, why))
        }
        NoticeKind::Missed(entry, reason) => {
            let runs = if entry.count == 1 { "1 run".to_owned() } else { format!("{} runs", entry.count) };
            (format!("job '{job}' missed {runs}"), format!("Due at '{}': {}.", entry.due, reason.text()))
        }
        NoticeKind::Disabled(failures) => {
            (format!("job '{job}' disabled"), format!("It failed {failures} times in a row."))
        }
        NoticeKind::Finished => (format!("job '{job}' disabled"), "It has no more runs.".to_owned()),
        NoticeKind::Deleted => (format!("Your job '{job}' was deleted!"), String::new()),
    };

    let prefix = cluster.map(|cluster| format!("[{cluster}] ")).unwrap_or_default();
    (format!("{prefix}[Chronos] {summary}"), message)
}
