//! Client for Marathon's HTTP API.

use std::collections::BTreeMap;

use api::PathId;
use api::explanation::Explanation;
use api::responses::{Accepted, AddressList, App, Diff, SingleApp, StackDiff, Versions, Volumes};
use api::{ErrorBody, ErrorDetail};
use http::{Method, StatusCode};
use http_client::HttpResponse;
use model::image_pull::PullSummary;
use model::overview::{AppRow, EndedInstance, ExpectedPorts, VolumeRow};
use serde_json::Value;

use super::scheduler::{Info, Rejected, SchedulerClient, is_rejection};
use super::{Masters, Registration, Response, WithJson, escape, needs_credentials, parse, view};
use crate::error::{Error, Result};
use crate::reads::Optional as _;
use crate::text::visible;

/// Response header with the deployment of a change. For pods it is the only source.
const DEPLOYMENT: &str = "marathon-deployment-id";

api::responses! {
    /// `/overview/apps?id=…`.
    struct Details {
        apps: Vec<AppRow>,
        explanation: Option<Explanation>,
        waits_for_quota_or_volumes: bool,
        volumes: Vec<VolumeRow>,
        ended: Vec<EndedInstance>,
        expected_ports: Option<ExpectedPorts>,
        pull: Option<PullSummary>,
        digests: BTreeMap<String, BTreeMap<String, String>>,
    }
}

#[derive(Debug)]
pub struct Marathon(pub SchedulerClient);

impl Marathon {
    pub async fn get<T: Response>(&self, path: &str) -> Result<T> {
        self.read(&self.0.send(Method::GET, path, None).await?)
    }

    /// Sends a change, and fills in `deployment_id` from wherever the response has it.
    pub async fn send(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Accepted> {
        let response = self.0.send(method, path, body).await?;
        let header = response.headers.get(DEPLOYMENT).and_then(|id| id.to_str().ok());
        Ok(with_deployment(self.read(&response)?, header))
    }

    /// The changes that a PUT of `body` to `path` with `query` would make. None if this Marathon has no dry runs.
    pub async fn dry_run(&self, path: &str, body: &Value, query: &str) -> Result<Option<WithJson<Diff>>> {
        // Not PUT, which a Marathon that ignores `dryRun` would apply.
        let response = self.0.send(Method::POST, &format!("{path}?dryRun=true{query}"), Some(body)).await?;
        (response.status != StatusCode::METHOD_NOT_ALLOWED).then(|| self.read(&response)).transpose()
    }

    /// The changes that sending all definitions of `body` would make, or the reasons why they would be refused.
    pub async fn dry_run_all(&self, body: &Value, force: bool) -> Result<Result<StackDiff, Vec<Rejected>>> {
        self.plan(body, &format!("force={force}&embed=routeWarnings")).await
    }

    /// Like [`Marathon::dry_run_all`], and fills in each [`Diff::blocker`].
    pub async fn dry_run_start(&self, body: &Value) -> Result<Result<StackDiff, Vec<Rejected>>> {
        self.plan(body, "force=true&embed=blocker").await
    }

    /// Sends a dry run of many definitions. The inner `Err` has Marathon's reasons for rejecting them.
    async fn plan(&self, body: &Value, query: &str) -> Result<Result<StackDiff, Vec<Rejected>>> {
        let path = format!("/v2/apps?dryRun=true&partialUpdate=false&{query}");
        let response = self.0.send(Method::POST, &path, Some(body)).await?;
        if !is_rejection(response.status) {
            return self.read(&response).map(Ok);
        }
        Ok(Err(Rejected::all(&response, refusal(response.status, &response.body))))
    }

    pub async fn app(&self, id: &PathId) -> Result<WithJson<App>> {
        self.find_app(id).await?.ok_or_else(|| Error::NoApp(id.clone()))
    }

    pub async fn find_app(&self, id: &PathId) -> Result<Option<WithJson<App>>> {
        self.find_app_at(&app_path(id)).await
    }

    /// Like [`Marathon::find_app`], with all that a wait needs.
    pub async fn find_app_with_progress(&self, id: &PathId) -> Result<Option<WithJson<App>>> {
        self.find_app_at(&format!("{}?embed=app.progress", app_path(id))).await
    }

    async fn find_app_at(&self, path: &str) -> Result<Option<WithJson<App>>> {
        let response = self.0.send(Method::GET, path, None).await?;
        if response.status == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        Ok(self.read::<SingleApp>(&response)?.app)
    }

    /// The persistent volumes of all apps in a group.
    pub async fn volumes_below(&self, group: &PathId) -> Result<Vec<VolumeRow>> {
        let volumes: Volumes = self.get("/v2/volumes").await.if_available()?.unwrap_or_default();
        let apps = volumes.apps.into_iter().filter(|app| group.contains(&PathId::new(&app.id)));
        Ok(apps.flat_map(|app| app.volumes).collect())
    }

    pub async fn versions(&self, id: &PathId) -> Result<Versions> {
        self.get(&format!("{}/versions?embed=changes", app_path(id))).await
    }

    /// Empty without the permission, and from a Marathon other than tepui's.
    pub async fn details(&self, id: &PathId) -> Result<Details> {
        Ok(self
            .get(&format!("/overview/apps?id={}", escape(id.as_str())))
            .await
            .if_available()?
            .unwrap_or_default())
    }

    /// Empty without the permission, and from a Marathon other than tepui's.
    pub async fn addresses(&self, app: &str) -> Result<AddressList> {
        Ok(self
            .get(&format!("/overview/addresses?id={}", escape(app)))
            .await
            .if_available()?
            .unwrap_or_default())
    }

    /// Whether the workload policy of an app lists networks.
    pub async fn has_policy_network(&self, app: &str) -> Result<bool> {
        let info = self.get::<Info>(&format!("/v2/info?policyOf={}", escape(app))).await;
        Ok(info.if_available()?.is_some_and(|info| !info.policy.networks.is_empty()))
    }

    /// Marathon's registration as a framework. `masters` overrides those that Marathon reports.
    pub async fn registration(&self, masters: Option<Masters>) -> Result<Registration> {
        let info: Info = self.get("/v2/info").await?;
        self.0.registration(info.framework_id, &info.marathon_config.master, masters).await
    }

    pub async fn problem(&self) -> Option<String> {
        self.0.problem().await
    }

    fn read<T: Response>(&self, response: &HttpResponse) -> Result<T> {
        if !response.status.is_success() {
            return Err(Error::refused(response, refusal(response.status, &response.body)));
        }
        self.0.parse(response)
    }
}

pub fn app_path(id: &PathId) -> String {
    format!("/v2/apps{}", escape(id.as_str()))
}

pub fn pod_path(id: &PathId) -> String {
    format!("/v2/pods{}", escape(id.as_str()))
}

pub fn group_path(id: &PathId) -> String {
    format!("/v2/groups{}", escape(id.as_str()))
}

/// Fills in a missing `deployment_id` from the response header, or else from the first listed deployment.
fn with_deployment(mut change: Accepted, header: Option<&str>) -> Accepted {
    if change.deployment_id.is_empty() {
        let first_listed = change.deployments.first().map(|deployment| deployment.id.as_str());
        change.deployment_id = header.or(first_listed).unwrap_or_default().to_owned();
    }
    change
}

/// The message for users about an error response, with Marathon's details for each field.
fn refusal(status: StatusCode, body: &[u8]) -> String {
    if status == StatusCode::UNAUTHORIZED {
        return needs_credentials("Marathon");
    }

    let error: ErrorBody = parse(body).unwrap_or_default();
    let deployments: Vec<&str> = error.deployments.iter().map(|deployment| deployment.id.as_str()).collect();
    if status == StatusCode::CONFLICT && !deployments.is_empty() {
        return format!(
            "another change is in progress (deployment {}); wait for it to finish, or replace it with \
             --force",
            visible(&deployments.join(", "))
        );
    }

    let message = match error.message.as_str() {
        "" => visible(&format!("{status} {}", String::from_utf8_lossy(body).trim())),
        message => visible(message),
    };
    let details: Vec<String> = match error.details {
        Value::String(detail) => vec![detail],
        list => view::<Vec<ErrorDetail>>(&list).iter().map(describe_detail).collect(),
    };

    match &details[..] {
        [] => message,
        [only] => format!("{message}: {}", visible(only)),
        several => several
            .iter()
            .fold(format!("{message}:"), |text, detail| format!("{text}\n  {}", visible(detail))),
    }
}

fn describe_detail(detail: &ErrorDetail) -> String {
    format!("{}: {}", detail.path, detail.texts().join("; "))
}

/// Adds a commit to the query of a request to Marathon.
pub fn with_commit(target: &str, commit: &str) -> String {
    if commit.is_empty() {
        return target.to_owned();
    }
    format!("{target}{}commit={commit}", if target.contains('?') { '&' } else { '?' })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn errors_give_the_cause_and_remedy() {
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
            "another change is in progress (deployment d1); wait for it to finish, or replace it with --force",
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
    fn the_deployment_is_found_in_each_kind_of_response() {
        for (body, header) in [
            (json!({"deploymentId": "d"}), None),
            (json!({"id": "/web", "deployments": [{"id": "d"}]}), None),
            (json!({"id": "/pod"}), Some("d")),
        ] {
            assert_eq!(with_deployment(view(&body), header).deployment_id, "d");
        }
    }

    #[test]
    fn ids_are_escaped_in_paths() {
        assert_eq!(app_path(&PathId::new("shop/a b?c")), "/v2/apps/shop/a%20b%3Fc");
    }
}
