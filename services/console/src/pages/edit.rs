//! `/ui/new`, `/ui/edit/{id}`, `/ui/new-job`, `/ui/edit-job/{name}`: one form to create and edit apps and
//! jobs, with the JSON definition as a second tab. Pods have only the JSON tab.
//!
//! The page carries its initial definition, and every button submits all inputs, so they survive a tab
//! switch, a rejected request or an unreachable scheduler.

use api::definition::{AppDefinition, Network, is_pod};
use askama::Template;
use axum::extract::Path;
use axum::response::Response;
use bytes::Bytes;
use client::delegated::{RequestError, warning_of};
use http::{Method, StatusCode};
use model::overview::STACK_LABEL;
use serde_json::Value;
use wire::query::{Query, encode};

use super::app::{api_path, definition_path, id_of, pod_path};
use super::{app_link, job, job_link, link, review, stack_link};
use crate::forms::{Group, Kind, Subject};
use crate::frame::{Frame, NavItem, error_page, go_to, page, warning};
use crate::session::PageRequest;

/// The app or job that is created or edited.
struct Target {
    subject: Subject,
    /// None for a new one.
    name: Option<String>,
}

/// The two views of a definition.
enum Tab {
    Form(Vec<Group>),
    Json(String),
}

#[derive(Template)]
#[template(path = "edit.html")]
pub struct EditPage {
    frame: Frame,
    /// Breadcrumbs: names and addresses of the pages above this one.
    crumbs: Vec<(String, String)>,
    /// The stack that manages the app or job.
    stack: Option<String>,
    errors: Vec<String>,
    /// URL of the sign-in page, if credentials are missing.
    sign_in: Option<String>,
    /// The definition that the form began with.
    base: String,
    tab: Tab,
    /// Whether there are unsaved changes.
    is_typed: bool,
    /// Value and text of the main button.
    submit: (&'static str, &'static str),
}

impl Target {
    fn app(path: Option<Path<String>>) -> Target {
        Target { subject: Subject::App, name: path.map(|Path(path)| id_of(&path)) }
    }

    fn job(path: Option<Path<String>>) -> Target {
        Target { subject: Subject::Job, name: path.map(|Path(name)| name) }
    }

    fn nav_item(&self) -> NavItem {
        match self.subject {
            Subject::App => NavItem::Apps,
            Subject::Job => NavItem::Jobs,
        }
    }

    fn page_of(&self, name: &str) -> String {
        match self.subject {
            Subject::App => app_link(name),
            Subject::Job => job_link(name),
        }
    }

    /// The current definition, or the initial one for a new app or job.
    async fn read(&self, request: &PageRequest) -> Result<Value, RequestError> {
        let definition = match (&self.name, self.subject) {
            (None, subject) => subject.new_definition(),
            (Some(name), Subject::Job) => request.chronos()?.get(&job::api_path(name)).await?,
            (Some(id), Subject::App) => {
                let marathon = request.marathon()?;
                let path = api_path(id);
                let mut now = marathon.get::<Value>(&path).await?["app"].take();
                let is_pod = now["pod"].is_object();
                match request.parameter("version") {
                    Some(version) => {
                        let past = format!("{path}/versions/{}?embed=resolvedImages", encode(version));
                        let mut past: Value = marathon.get(&past).await?;
                        // As in `tepui app rollback`, the current number of instances is kept.
                        let scaling = if is_pod { &mut past["scaling"] } else { &mut past };
                        scaling["instances"] = now["instances"].take();
                        past
                    }
                    None if is_pod => marathon.get(&pod_path(id)).await?,
                    None => now,
                }
            }
        };
        Ok(self.subject.without_status(definition))
    }

    /// Creates or updates the app or job, and redirects to its page.
    async fn save(&self, request: &PageRequest, definition: &Value) -> Result<Response, RequestError> {
        let refused = |why: String| Err(RequestError::Refused(StatusCode::BAD_REQUEST, why));
        let field = if self.subject == Subject::App { "id" } else { "name" };
        let given = definition[field].as_str().unwrap_or_default().trim();
        if let Some(name) = &self.name
            && name.trim_matches('/') != given.trim_matches('/')
        {
            return refused(format!(
                "{field}: {name} can't be renamed; create a new one and delete this one."
            ));
        }
        let answer = match self.subject {
            Subject::App => {
                let (method, path) = match &self.name {
                    None => (Method::POST, definition_path("", definition)),
                    Some(id) => (Method::PUT, review::whole(&definition_path(id, definition), "")),
                };
                request.marathon()?.change(method, &path, Some(definition)).await?
            }
            Subject::Job => {
                let chronos = request.chronos()?;
                // Chronos: creating a job replaces one with the same name.
                if self.name.is_none()
                    && !given.is_empty()
                    && chronos.get::<Value>(&job::api_path(given)).await.is_ok()
                {
                    return refused(format!("Name: there is a job {given} already."));
                }
                chronos.change(Method::POST, job::save_path(definition), Some(definition)).await?
            }
        };
        let page = self.page_of(given);
        Ok(match warning_of(&answer) {
            Some(text) => warning(request, self.nav_item(), text, page),
            None => go_to(&page),
        })
    }

    /// Renders the page, either initially or with the user's input and the reason why it was refused.
    async fn show(&self, request: &PageRequest, base: &Value, tab: Tab, typed: Option<Refusal>) -> Response {
        let (list, all, create) = match self.subject {
            Subject::App => ("Apps", "/ui/apps", "Create app"),
            Subject::Job => ("Jobs", "/ui/jobs", "Create job"),
        };
        let title = self.name.as_ref().map_or_else(|| create.to_owned(), |name| format!("Change {name}"));
        let api_call = match (self.subject, &self.name) {
            (Subject::App, None) => "POST /v2/apps".to_owned(),
            (Subject::App, Some(id)) => format!("PUT {}", definition_path(id, base)),
            (Subject::Job, _) => format!("POST {}", job::save_path(base)),
        };
        let mut crumbs = vec![(list.to_owned(), all.to_owned())];
        crumbs.extend(
            self.name.as_ref().map(|name| (name.trim_start_matches('/').to_owned(), self.page_of(name))),
        );
        let frame = Frame::load(request, self.nav_item(), title, api_call).await;
        let is_typed = typed.is_some();
        let Refusal { errors, sign_in } = typed.unwrap_or_default();
        let status = if errors.is_empty() { StatusCode::OK } else { StatusCode::UNPROCESSABLE_ENTITY };
        let template = EditPage {
            // The page must not refresh while a user types.
            frame: Frame { is_live: false, ..frame },
            crumbs,
            stack: base["labels"][STACK_LABEL].as_str().filter(|_| self.name.is_some()).map(str::to_owned),
            errors,
            sign_in,
            base: base.to_string(),
            tab,
            is_typed,
            submit: match (self.subject, &self.name) {
                (_, None) => ("save", create),
                (Subject::App, _) => ("review", "Show what changes"),
                (Subject::Job, _) => ("save", "Save"),
            },
        };
        page(status, &template)
    }
}

/// Why the user's input was rejected; empty if it wasn't.
#[derive(Default)]
struct Refusal {
    errors: Vec<String>,
    sign_in: Option<String>,
}

impl Refusal {
    fn new(subject: Subject, why: &RequestError) -> Refusal {
        let scheduler = if subject == Subject::App { "marathon" } else { "chronos" };
        let sign_in =
            matches!(why, RequestError::Unauthorized).then(|| link("/ui/sign-in", &[("for", scheduler)]));
        Refusal { errors: vec![why.text()], sign_in }
    }
}

async fn open(request: &PageRequest, target: Target) -> Response {
    let base = match target.read(request).await {
        Ok(base) => base,
        Err(why) => {
            let what = if target.subject == Subject::App { "app" } else { "job" };
            return error_page(request, target.nav_item(), what, &why);
        }
    };
    let refusal = match &target.name {
        // Restores an earlier version.
        Some(id) if request.parameter("review").is_some() => match review::show(request, id, &base).await {
            Ok(page) => return page,
            Err(why) => Some(Refusal::new(target.subject, &why)),
        },
        _ => None,
    };
    let tab = match is_pod(&base) {
        true => Tab::Json(format!("{base:#}")),
        false => Tab::Form(target.subject.inputs(&base, None, target.name.is_none())),
    };
    target.show(request, &base, tab, refusal).await
}

/// Handles a button of the page: `do` names a tab, or is `review` or `save`.
async fn send(request: &PageRequest, target: Target, body: &[u8]) -> Response {
    let typed = Query::parse(&String::from_utf8_lossy(body));
    let json = typed.get("json");
    let base = serde_json::from_str(typed.get("base").unwrap_or_default());
    let base: Value = base.unwrap_or_else(|_| target.subject.new_definition());
    let is_new = target.name.is_none();
    let as_typed = || match json {
        Some(text) => Tab::Json(text.to_owned()),
        None => Tab::Form(target.subject.inputs(&base, Some(&typed), is_new)),
    };
    let wanted = typed.get("do").unwrap_or("save");
    if json.is_none() && wanted == "form" {
        return target.show(request, &base, as_typed(), Some(Refusal::default())).await;
    }
    let definition = match json {
        Some(text) => read_json(text).map_err(|why| vec![why]),
        None => target.subject.write(&base, &typed),
    };
    let mut definition = match definition {
        Ok(definition) => definition,
        Err(errors) => {
            return target.show(request, &base, as_typed(), Some(Refusal { errors, sign_in: None })).await;
        }
    };
    if json.is_none() && definition["networks"] != base["networks"] {
        use_team_network(request, &mut definition).await;
    }
    match wanted {
        "form" if is_pod(&definition) => {
            let errors = vec!["A pod has no form. Change its JSON.".to_owned()];
            target.show(request, &base, as_typed(), Some(Refusal { errors, sign_in: None })).await
        }
        "form" => {
            let inputs = target.subject.inputs(&definition, None, is_new);
            target.show(request, &definition, Tab::Form(inputs), Some(Refusal::default())).await
        }
        "json" => {
            target
                .show(request, &definition, Tab::Json(format!("{definition:#}")), Some(Refusal::default()))
                .await
        }
        _ => {
            let done = match &target.name {
                Some(id) if wanted == "review" => review::show(request, id, &definition).await,
                _ => target.save(request, &definition).await,
            };
            match done {
                Ok(response) => response,
                Err(why) => {
                    let refusal = Refusal::new(target.subject, &why);
                    target.show(request, &base, as_typed(), Some(refusal)).await
                }
            }
        }
    }
}

/// Replaces the host or bridge network that the form implies with the network of the app's workload policy.
async fn use_team_network(request: &PageRequest, definition: &mut Value) {
    let mut app = AppDefinition::from_json(definition);
    let is_named = !app.networks.names().is_empty();
    let Some(marathon) = request.marathon().ok().filter(|_| !is_named) else { return };
    let path = format!("/v2/info?policyOf={}", encode(app.id.as_str()));
    // Saving the app reports a failure.
    let info: Value = marathon.get(&path).await.unwrap_or_default();
    if let Some(name) = info["policy"]["networks"][0].as_str() {
        app.set_networks(vec![Network::overlay(name)]);
        *definition = app.to_json();
    }
}

fn read_json(text: &str) -> Result<Value, String> {
    match serde_json::from_str::<Value>(text) {
        Ok(definition) if definition.is_object() => Ok(definition),
        Ok(_) => Err("The definition has to be one object: {…}.".to_owned()),
        Err(why) => Err(format!("The definition is not valid JSON: {why}.")),
    }
}

pub async fn app(request: PageRequest, path: Option<Path<String>>) -> Response {
    open(&request, Target::app(path)).await
}

pub async fn send_app(request: PageRequest, path: Option<Path<String>>, body: Bytes) -> Response {
    send(&request, Target::app(path), &body).await
}

pub async fn job(request: PageRequest, path: Option<Path<String>>) -> Response {
    open(&request, Target::job(path)).await
}

pub async fn send_job(request: PageRequest, path: Option<Path<String>>, body: Bytes) -> Response {
    send(&request, Target::job(path), &body).await
}
