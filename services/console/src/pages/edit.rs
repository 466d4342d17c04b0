//! `/ui/new`, `/ui/edit/{id}`, `/ui/new-job`, `/ui/edit-job/{name}`: one form to create and edit apps and
//! jobs, with the JSON definition as a second tab. Pods have only the JSON tab.
//!
//! The page carries its initial definition, and every button submits all inputs, so they survive a tab
//! switch, a rejected request or an unreachable scheduler. It also carries the definition that was deployed when it was
//! opened. The difference between the two is merged into the current one, for the preview and again for saving.

use api::definition::{AppDefinition, Network, is_pod};
use askama::Template;
use axum::extract::Path;
use axum::response::Response;
use bytes::Bytes;
use client::Optional as _;
use client::delegated::{RequestError, warning_of};
use client::masking::Passwords;
use http::{Method, StatusCode};
use model::overview::STACK_LABEL;
use serde_json::{Value, json};
use wire::query::{Query, encode};

use super::app::{api_path, definition_path, id_of, pod_path};
use super::{app_link, job, job_link, link, review, shortened, stack_link};
use crate::forms::{Conflict, Group, Kind, Subject, Versions};
use crate::frame::{Frame, NavItem, error_page, go_to, page, warning};
use crate::readable;
use crate::roles::Roles;
use crate::session::PageRequest;

/// Maximum number of characters of a value in the message about a conflict.
const MAX_VALUE_LENGTH: usize = 200;

/// The app or job that is created or edited.
struct Target {
    subject: Subject,
    /// None for a new one.
    name: Option<String>,
    /// The definition that was deployed when the form was opened.
    opened: Value,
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
    /// The definition that was deployed then.
    opened: String,
    tab: Tab,
    /// Whether there are unsaved changes.
    is_typed: bool,
    /// Value and text of the main button.
    submit: (&'static str, &'static str),
}

/// A definition for a user who may not change it.
#[derive(Template)]
#[template(path = "definition.html")]
struct DefinitionPage {
    frame: Frame,
    crumbs: Vec<(String, String)>,
    fields: Vec<(String, String)>,
}

impl Target {
    fn app(path: Option<Path<String>>) -> Target {
        Target { subject: Subject::App, name: path.map(|Path(path)| id_of(&path)), opened: Value::Null }
    }

    fn job(path: Option<Path<String>>) -> Target {
        Target { subject: Subject::Job, name: path.map(|Path(name)| name), opened: Value::Null }
    }

    fn nav_item(&self) -> NavItem {
        match self.subject {
            Subject::App => NavItem::Apps,
            Subject::Job => NavItem::Jobs,
        }
    }

    /// The URL of the page of the app or job with this name.
    fn page_of(&self, name: &str) -> String {
        match self.subject {
            Subject::App => app_link(name),
            Subject::Job => job_link(name),
        }
    }

    /// Names and addresses of the pages above this one.
    fn crumbs(&self) -> Vec<(String, String)> {
        let (list, list_url) = match self.subject {
            Subject::App => ("Apps", "/ui/apps"),
            Subject::Job => ("Jobs", "/ui/jobs"),
        };
        let subject_crumb =
            self.name.as_ref().map(|name| (name.trim_start_matches('/').to_owned(), self.page_of(name)));
        [(list.to_owned(), list_url.to_owned())].into_iter().chain(subject_crumb).collect()
    }

    /// Whether the user may only view the deployed definition.
    async fn is_read_only(&self, request: &PageRequest, deployed: &Value) -> bool {
        let Some(name) = &self.name else { return false };
        let path = if self.subject == Subject::App { name.clone() } else { job::access_path(deployed) };
        !Roles::load(request).await.may_edit(&path)
    }

    /// An app's version, or else the current definition, or the initial one for a new app or job.
    async fn read(&self, request: &PageRequest, version: Option<&str>) -> Result<Value, RequestError> {
        let definition = match (&self.name, self.subject) {
            (None, subject) => subject.new_definition(),
            (Some(name), Subject::Job) => request.chronos()?.get(&job::api_path(name)).await?,
            (Some(id), Subject::App) => {
                let marathon = request.marathon()?;
                let path = api_path(id);
                let mut current = marathon.get::<Value>(&path).await?["app"].take();
                let is_pod = current["pod"].is_object();

                match version {
                    Some(version) => {
                        let past = format!("{path}/versions/{}?embed=resolvedImages", encode(version));
                        let mut past: Value = marathon.get(&past).await?;
                        // As in `tepui app rollback`, the current number of instances is kept.
                        let scaling = if is_pod { &mut past["scaling"] } else { &mut past };
                        scaling["instances"] = current["instances"].take();
                        past
                    }
                    None if is_pod => marathon.get(&pod_path(id)).await?,
                    None => current,
                }
            }
        };

        Ok(self.subject.without_status(definition))
    }

    /// Applies the user's edits to the current definition, from which further edits then start.
    async fn merge(
        &mut self,
        request: &PageRequest,
        edited: Value,
    ) -> Result<(Value, Vec<Conflict>), RequestError> {
        let Some(name) = &self.name else { return Ok((edited, Vec::new())) };
        let current = self.read(request, None).await?;
        // The preview and conflicts would show a viewer the passwords.
        if self.is_read_only(request, &current).await {
            return Err(RequestError::Refused(
                StatusCode::FORBIDDEN,
                format!("You may view {name}, but not change it."),
            ));
        }
        let merged = Versions { opened: &self.opened, edited: &edited, current: &current }.merge();
        self.opened = current;
        Ok(merged)
    }

    /// Creates or updates the app or job, and redirects to its page.
    async fn save(&self, request: &PageRequest, definition: &Value) -> Result<Response, RequestError> {
        let refused = |why: String| Err(RequestError::Refused(StatusCode::BAD_REQUEST, why));
        let field = if self.subject == Subject::App { "id" } else { "name" };
        let entered_name = definition[field].as_str().unwrap_or_default().trim();
        if let Some(name) = &self.name
            && name.trim_matches('/') != entered_name.trim_matches('/')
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
                    && !entered_name.is_empty()
                    && is_job_found(chronos.get(&job::api_path(entered_name)).await)?
                {
                    return refused(format!("Name: there is a job {entered_name} already."));
                }
                chronos.change(Method::POST, job::save_path(definition), Some(definition)).await?
            }
        };

        let page = self.page_of(entered_name);
        Ok(match warning_of(&answer) {
            Some(text) => warning(request, self.nav_item(), text, page),
            None => go_to(&page),
        })
    }

    /// Only a change of an existing definition can be reviewed.
    async fn review_or_save(
        &self,
        request: &PageRequest,
        definition: &Value,
        action: &str,
    ) -> Result<Response, RequestError> {
        match &self.name {
            Some(id) if action == "review" => review::show(request, id, &self.opened, definition).await,
            _ => self.save(request, definition).await,
        }
    }

    /// Renders the definition read-only, with its passwords masked.
    async fn show_masked(&self, request: &PageRequest, mut definition: Value) -> Response {
        Passwords::of(&definition).mask_definition(&mut definition);
        let title = format!("Definition of {}", self.name.as_deref().unwrap_or_default());
        let frame =
            Frame { is_live: false, ..Frame::load(request, self.nav_item(), title, String::new()).await };
        page(
            StatusCode::OK,
            &DefinitionPage { frame, crumbs: self.crumbs(), fields: readable::fields(&definition) },
        )
    }

    /// A definition in the form, unless JSON is wanted or it is a pod.
    fn tab(&self, definition: &Value, is_json: bool) -> Tab {
        if is_json || is_pod(definition) {
            Tab::Json(format!("{definition:#}"))
        } else {
            Tab::Form(self.subject.inputs(definition, None, self.name.is_none()))
        }
    }

    /// Renders the page, either initially or with the user's input and the reason why it was refused.
    async fn show(
        &self,
        request: &PageRequest,
        base: &Value,
        tab: Tab,
        refusal: Option<Refusal>,
    ) -> Response {
        let create = if self.subject == Subject::App { "Create app" } else { "Create job" };
        let title = self.name.as_ref().map_or_else(|| create.to_owned(), |name| format!("Change {name}"));
        let api_call = match (self.subject, &self.name) {
            (Subject::App, None) => "POST /v2/apps".to_owned(),
            (Subject::App, Some(id)) => format!("PUT {}", definition_path(id, base)),
            (Subject::Job, _) => format!("POST {}", job::save_path(base)),
        };
        let frame = Frame::load(request, self.nav_item(), title, api_call).await;

        let is_typed = refusal.is_some();
        let Refusal { errors, sign_in } = refusal.unwrap_or_default();
        let status = if errors.is_empty() { StatusCode::OK } else { StatusCode::UNPROCESSABLE_ENTITY };
        let stack = if self.name.is_some() { base["labels"][STACK_LABEL].as_str() } else { None };

        let template = EditPage {
            // The page must not refresh while a user types.
            frame: Frame { is_live: false, ..frame },
            crumbs: self.crumbs(),
            stack: stack.map(str::to_owned),
            errors,
            sign_in,
            base: base.to_string(),
            opened: self.opened.to_string(),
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

    /// The refusal of a definition. Marathon's message for an app with nothing to run names fields that the form lacks.
    fn of_definition(subject: Subject, definition: &Value, why: &RequestError) -> Refusal {
        let is_given = |pointer: &str| {
            definition
                .pointer(pointer)
                .is_some_and(|value| ![Value::Null, json!(""), json!([])].contains(value))
        };
        let can_run = ["/cmd", "/args", "/container/docker/image", "/containers"].into_iter().any(is_given);
        let is_invalid = matches!(why, RequestError::Refused(StatusCode::UNPROCESSABLE_ENTITY, _));
        if subject == Subject::App && is_invalid && !can_run {
            let errors = vec!["Give the app an image, a command, or both.".to_owned()];
            return Refusal { errors, sign_in: None };
        }
        Refusal::new(subject, why)
    }

    fn of_conflicts(conflicts: &[Conflict]) -> Refusal {
        let text = |value: &Value| shortened(&readable::text(value), MAX_VALUE_LENGTH);
        let errors = conflicts.iter().map(|Conflict { field, current, edited }| {
            format!(
                "{field} has changed since you opened this form, and is now {}. Submit again to replace it with {}.",
                text(current),
                text(edited)
            )
        });
        Refusal { errors: errors.collect(), sign_in: None }
    }
}

/// Shows the form for a GET request, optionally filled in with the query's `version`. Viewers get a read-only page.
async fn open(request: &PageRequest, mut target: Target) -> Response {
    let read = async {
        target.opened = target.read(request, None).await?;
        match request.parameter("version") {
            None => Ok(target.opened.clone()),
            version => target.read(request, version).await,
        }
    };
    let base = match read.await {
        Ok(base) => base,
        Err(why) => {
            let noun = if target.subject == Subject::App { "app" } else { "job" };
            return error_page(request, target.nav_item(), noun, &why);
        }
    };

    if target.name.is_none() && !Roles::load(request).await.may_edit_some() {
        return error_page(request, target.nav_item(), "form", &super::short_form::needs_role("edit"));
    }
    if target.is_read_only(request, &target.opened).await {
        return target.show_masked(request, base).await;
    }

    let refusal = match &target.name {
        // Restores an earlier version.
        Some(id) if request.parameter("review").is_some() => {
            match review::show(request, id, &target.opened, &base).await {
                Ok(page) => return page,
                Err(why) => Some(Refusal::new(target.subject, &why)),
            }
        }
        _ => None,
    };
    target.show(request, &base, target.tab(&base, false), refusal).await
}

/// Handles a button of the page: `do` names a tab, or is `review` or `save`.
async fn send(request: &PageRequest, mut target: Target, body: &[u8]) -> Response {
    let typed = Query::parse(&String::from_utf8_lossy(body));
    // Present only if the form was submitted from the JSON tab.
    let json = typed.get("json");
    let base = serde_json::from_str(typed.get("base").unwrap_or_default());
    let base: Value = base.unwrap_or_else(|_| target.subject.new_definition());
    let opened = serde_json::from_str(typed.get("opened").unwrap_or_default());
    target.opened = opened.unwrap_or_else(|_| base.clone());

    let is_new = target.name.is_none();
    let subject = target.subject;
    let as_typed = || match json {
        Some(text) => Tab::Json(text.to_owned()),
        None => Tab::Form(subject.inputs(&base, Some(&typed), is_new)),
    };

    let action = typed.get("do").unwrap_or("save");
    if json.is_none() && action == "form" {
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

    if json.is_none()
        && definition["networks"] != base["networks"]
        && let Err(why) = use_team_network(request, &mut definition).await
    {
        return target.show(request, &base, as_typed(), Some(Refusal::new(subject, &why))).await;
    }

    if action == "form" && is_pod(&definition) {
        let errors = vec!["A pod has no form. Change its JSON.".to_owned()];
        return target.show(request, &base, as_typed(), Some(Refusal { errors, sign_in: None })).await;
    }
    if matches!(action, "form" | "json") {
        let tab = target.tab(&definition, action == "json");
        return target.show(request, &definition, tab, Some(Refusal::default())).await;
    }

    if json.is_none()
        && let Err(why) = subject.complete(&mut definition)
    {
        return target
            .show(request, &base, as_typed(), Some(Refusal { errors: vec![why], sign_in: None }))
            .await;
    }

    let (merged, conflicts) = match target.merge(request, definition).await {
        Ok(merged) => merged,
        Err(why) => return target.show(request, &base, as_typed(), Some(Refusal::new(subject, &why))).await,
    };

    let refusal = if conflicts.is_empty() {
        match target.review_or_save(request, &merged, action).await {
            Ok(response) => return response,
            Err(why) => Refusal::of_definition(subject, &merged, &why),
        }
    } else {
        Refusal::of_conflicts(&conflicts)
    };

    if is_new {
        return target.show(request, &base, as_typed(), Some(refusal)).await;
    }
    // Show the merged definition: resubmitting the user's original input would undo the concurrent changes.
    target.show(request, &merged, target.tab(&merged, json.is_some()), Some(refusal)).await
}

fn is_job_found(lookup: Result<Value, RequestError>) -> Result<bool, RequestError> {
    match lookup {
        // Chronos: the status for an unknown job is 400.
        Err(RequestError::Refused(StatusCode::BAD_REQUEST, _)) => Ok(false),
        lookup => Ok(lookup.if_available()?.is_some()),
    }
}

/// Replaces the host or bridge network that the form implies with the network of the app's workload policy.
async fn use_team_network(request: &PageRequest, definition: &mut Value) -> Result<(), RequestError> {
    let mut app = AppDefinition::from_json(definition);
    if !app.networks.names().is_empty() {
        return Ok(());
    }
    let Ok(marathon) = request.marathon() else { return Ok(()) };

    let path = format!("/v2/info?policyOf={}", encode(app.id.as_str()));
    let info: Value = marathon.get(&path).await.if_available()?.unwrap_or_default();
    if let Some(name) = info["policy"]["networks"][0].as_str() {
        app.set_networks(vec![Network::overlay(name)]);
        *definition = app.to_json();
    }
    Ok(())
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
