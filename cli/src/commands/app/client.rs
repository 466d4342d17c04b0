//! Client for Marathon's HTTP API, used by the app commands.

use anyhow::{anyhow, bail};
use http::{Method, StatusCode};
use marathon::logic::PathId;
use model::overview::VolumeRow;
use sdk::explanation::Explanation;
use sdk::http::HttpResponse;
use serde_json::Value;

use crate::api::{self, list, text};
use crate::commands::scheduler::client::{SchedulerClient, needs_login};
use crate::context::CommandError;
use crate::flags::Flags;
use crate::print::visible;

model::flags! {
    /// The address of Marathon.
    pub struct MarathonFlag {
        /// Marathon as host:port, several separated by commas, or its --zk: zk://host1:2181,…/path.
        marathon: String = "127.0.0.1:8080",
    }

    /// Flags of the commands that ask Marathon, and have no flags of their own.
    pub struct MarathonClientFlags {
        marathon: MarathonFlag,
        json: api::JsonFlag,
        connection: api::ConnectionFlags,
    }
}

/// Header of Marathon's answers to changes, with the id of the deployment.
const DEPLOYMENT: &str = "marathon-deployment-id";

#[derive(Debug)]
pub struct Marathon(pub SchedulerClient);

impl Marathon {
    /// Reads `--marathon`, and the flags of TLS and login.
    pub fn from_flags(flags: &Flags) -> Result<Marathon, CommandError> {
        SchedulerClient::from_flags(flags, "Marathon", &flags.typed::<MarathonFlag>().marathon).map(Marathon)
    }

    /// Fetches JSON. A missing resource is an error.
    pub async fn get(&self, path: &str) -> anyhow::Result<Value> {
        self.send(Method::GET, path, None).await
    }

    /// Sends a request, and returns the answer's JSON.
    pub async fn send(&self, method: Method, path: &str, body: Option<&Value>) -> anyhow::Result<Value> {
        let answer = self.0.send(method, path, body).await?;
        self.read(&answer)
    }

    /// Fetches an app with its tasks. A missing app is an error.
    pub async fn app(&self, id: &PathId) -> anyhow::Result<Value> {
        let found = self.find_app(id).await?;
        found.ok_or_else(|| anyhow!("there is no app {id}; `tepui app list` shows all"))
    }

    /// Fetches an app with its tasks; none if there is no such app.
    pub async fn find_app(&self, id: &PathId) -> anyhow::Result<Option<Value>> {
        let answer = self.0.send(Method::GET, &path(id), None).await?;
        if answer.status == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        Ok(self.read(&answer)?.get_mut("app").map(Value::take))
    }

    /// The state of an app and its cause; none from a Marathon other than tepui's, which doesn't explain it.
    pub async fn explanation(&self, id: &PathId) -> Option<Explanation> {
        serde_json::from_value(self.detail(id, "explanation").await?).ok()
    }

    /// The persistent volumes of an app; none from a Marathon other than tepui's.
    pub async fn volumes(&self, id: &PathId) -> Vec<VolumeRow> {
        let volumes = self.detail(id, "volumes").await;
        volumes.and_then(|volumes| serde_json::from_value(volumes).ok()).unwrap_or_default()
    }

    /// The persistent volumes of all apps in a group.
    pub async fn volumes_below(&self, group: &PathId) -> Vec<VolumeRow> {
        let all = self.get("/v2/volumes").await.unwrap_or_default();
        let apps = list(&all, "apps").iter().filter(|app| group.contains(&PathId::new(text(app, "id"))));
        let volumes = apps.flat_map(|app| list(app, "volumes"));
        volumes.filter_map(|volume| serde_json::from_value(volume.clone()).ok()).collect()
    }

    /// A key of an app's overview.
    async fn detail(&self, id: &PathId, key: &str) -> Option<Value> {
        let path = format!("/overview/apps?id={}", api::escape(id.as_str()));
        let mut overview = self.read(&self.0.send(Method::GET, &path, None).await.ok()?).ok()?;
        Some(overview.get_mut(key)?.take())
    }

    /// Sends a pod's definition. The answer is the new definition; here it also has the deployment, as answers about
    /// apps have.
    pub async fn send_pod(&self, method: Method, path: &str, pod: &Value) -> anyhow::Result<Value> {
        let answer = self.0.send(method, path, Some(pod)).await?;
        let mut definition = self.read(&answer)?;
        let deployment = answer.headers.get(DEPLOYMENT).and_then(|id| id.to_str().ok());
        if let Some(fields) = definition.as_object_mut() {
            fields.insert("deploymentId".to_owned(), deployment.into());
        }
        Ok(definition)
    }

    /// Dry run: the changes that a PUT of `body` to `path` with `query` would make. None if this Marathon has no dry
    /// runs of apps.
    pub async fn dry_run(&self, path: &str, body: &Value, query: &str) -> anyhow::Result<Option<Value>> {
        // A Marathon that ignores `dryRun` would apply a PUT.
        let to = format!("{path}?dryRun=true{query}");
        let answer = self.0.send(Method::POST, &to, Some(body)).await?;
        if answer.status == StatusCode::METHOD_NOT_ALLOWED {
            return Ok(None);
        }
        self.read(&answer).map(Some)
    }

    fn read(&self, answer: &HttpResponse) -> anyhow::Result<Value> {
        if !answer.status.is_success() {
            bail!("{}", refusal(answer.status, &answer.body));
        }
        self.0.json(answer)
    }
}

/// The path of an app in the API.
pub fn path(id: &PathId) -> String {
    format!("/v2/apps{}", api::escape(id.as_str()))
}

/// The error message for a refused request.
fn refusal(status: StatusCode, body: &[u8]) -> String {
    if status == StatusCode::UNAUTHORIZED {
        return needs_login("Marathon");
    }
    let answer: Value = serde_json::from_slice(body).unwrap_or_default();
    let deployments: Vec<&str> = list(&answer, "deployments").iter().map(|one| text(one, "id")).collect();
    if status == StatusCode::CONFLICT && !deployments.is_empty() {
        return format!(
            "another change is under way (deployment {}); wait for its end, or replace it with --force",
            visible(&deployments.join(", "))
        );
    }
    let message = match text(&answer, "message") {
        "" => format!("{status} {}", String::from_utf8_lossy(body).trim()),
        message => message.to_owned(),
    };
    let details: Vec<String> = match answer.get("details") {
        Some(Value::String(detail)) => vec![detail.clone()],
        _ => list(&answer, "details").iter().map(detail).collect(),
    };
    let message = visible(&message);
    match &details[..] {
        [] => message,
        [only] => format!("{message}: {}", visible(only)),
        all => all.iter().fold(format!("{message}:"), |text, one| format!("{text}\n  {}", visible(one))),
    }
}

/// The errors at one place of a definition.
fn detail(of: &Value) -> String {
    let errors: Vec<&str> = list(of, "errors").iter().filter_map(Value::as_str).collect();
    // Codes such as `error.expected.jsstring` precede a text with the same meaning.
    let words: Vec<&str> = errors.iter().copied().filter(|error| !error.starts_with("error.")).collect();
    let shown = if words.is_empty() { errors } else { words };
    format!("{}: {}", text(of, "path"), shown.join("; "))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn refusals_say_what_is_wrong_and_what_helps() {
        let check = |status: u16, body: Value, expect: &str| {
            let status = StatusCode::from_u16(status).unwrap();
            assert_eq!(refusal(status, body.to_string().as_bytes()), expect);
        };
        let mem =
            json!({"path": "/mem", "errors": ["error.expected.jsnumber", "expected a number, found \"x\""]});
        check(
            422,
            json!({"message": "Invalid JSON", "details": [mem]}),
            "Invalid JSON: /mem: expected a number, found \"x\"",
        );
        let old = json!({"path": "/id", "errors": ["error.expected.jsstring"]});
        check(
            422,
            json!({"message": "Object is not valid", "details": [old, {"path": "/", "errors": ["a", "b"]}]}),
            "Object is not valid:\n  /id: error.expected.jsstring\n  /: a; b",
        );
        check(400, json!({"message": "Invalid JSON", "details": "line 1"}), "Invalid JSON: line 1");
        check(
            409,
            json!({"message": "App is locked", "deployments": [{"id": "d1"}]}),
            "another change is under way (deployment d1); wait for its end, or replace it with --force",
        );
        check(
            409,
            json!({"message": "An app with id [/x] already exists."}),
            "An app with id [/x] already exists.",
        );
        assert_eq!(refusal(StatusCode::BAD_GATEWAY, b"<html>\x1b"), "502 Bad Gateway <html>\\u{1b}");
        assert!(refusal(StatusCode::UNAUTHORIZED, b"").contains("--credential"));
    }

    #[test]
    fn ids_are_escaped_in_paths() {
        assert_eq!(path(&PathId::new("shop/a b?c")), "/v2/apps/shop/a%20b%3Fc");
    }
}
