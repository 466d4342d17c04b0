//! Actions of the buttons on an app's page. Each is one request to Marathon, which checks the user's permission.

use axum::extract::Path;
use axum::response::Response;
use bytes::Bytes;
use client::SingleApp;
use client::delegated::RequestError;
use http::{Method, StatusCode};
use serde_json::{Value, json};
use wire::query::{Query, encode};

use super::app::{api_path, id_of};
use super::app_link;
use crate::frame::{NavItem, change_error, go_to};
use crate::session::PageRequest;

/// The request to Marathon for an action.
fn api_request(id: &str, form: &Query) -> Result<(Method, String, Option<Value>), RequestError> {
    let bad_request = |why: &str| RequestError::Refused(StatusCode::BAD_REQUEST, why.to_owned());
    let input = |name| form.get(name).map(str::trim).filter(|text| !text.is_empty());
    let path = api_path(id);
    let forced_path = format!("{path}?force=true");

    Ok(match input("action") {
        Some("scale") => {
            let instances = input("instances").and_then(|text| text.parse::<u32>().ok());
            let instances =
                instances.ok_or_else(|| bad_request("Instances: expected a whole number such as 3."))?;
            (Method::PUT, forced_path, Some(json!({ "instances": instances })))
        }
        Some("suspend") => (Method::PUT, forced_path, Some(json!({ "instances": 0 }))),
        Some("restart") => (Method::POST, format!("{path}/restart?force=true"), None),
        Some("delete") => (Method::DELETE, path, None),
        Some("return") => {
            let version = input("version").ok_or_else(|| bad_request("No version was specified."))?;
            (Method::PUT, forced_path, Some(json!({ "version": version })))
        }
        Some("replace") => {
            let task = input("task").ok_or_else(|| bad_request("No instance was specified."))?;
            (Method::DELETE, format!("{path}/tasks/{}", encode(task)), None)
        }
        Some("undo") => {
            let deployment =
                input("deployment").ok_or_else(|| bad_request("No deployment was specified."))?;
            (Method::DELETE, format!("/v2/deployments/{}", encode(deployment)), None)
        }
        _ => return Err(super::unknown_action()),
    })
}

/// Refuses to scale an app that somebody else has scaled since the page was loaded.
async fn check_instances(request: &PageRequest, id: &str, form: &Query) -> Result<(), RequestError> {
    // The form's `opened` is the number of instances that the page showed.
    let Some(opened) = form.get("opened") else { return Ok(()) };
    let app = request.marathon()?.get::<SingleApp>(&api_path(id)).await?.app.unwrap_or_default();
    let current = app.instances.to_string();
    if current == opened || form.get("instances").map(str::trim) == Some(&current) {
        return Ok(());
    }
    let why =
        format!("The number of instances has changed since you opened the page, from {opened} to {current}.");
    Err(RequestError::Refused(StatusCode::CONFLICT, why))
}

pub async fn act(request: PageRequest, Path(path): Path<String>, body: Bytes) -> Response {
    let id = id_of(&path);
    let form = Query::parse(&String::from_utf8_lossy(&body));
    let done = async {
        let marathon = request.marathon()?;
        let (method, path, body) = api_request(&id, &form)?;
        check_instances(&request, &id, &form).await?;
        marathon.change(method, &path, body.as_ref()).await
    };
    match done.await {
        Ok(_) if form.get("action") == Some("delete") => go_to("/ui/apps"),
        Ok(_) => go_to(&app_link(&id)),
        Err(why) => change_error(&request, NavItem::Apps, &why),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_button_maps_to_one_api_request() {
        let sent = |form: &str| {
            let request = api_request("/shop/web", &Query::parse(form));
            request.map(|(method, path, body)| format!("{method} {path} {}", body.unwrap_or_default())).ok()
        };
        for (form, expected) in [
            ("action=scale&instances=+3", r#"PUT /v2/apps/shop/web?force=true {"instances":3}"#),
            ("action=restart", "POST /v2/apps/shop/web/restart?force=true null"),
            ("action=delete", "DELETE /v2/apps/shop/web null"),
            ("action=replace&task=a/../b", "DELETE /v2/apps/shop/web/tasks/a%2F..%2Fb null"),
            ("action=undo&deployment=d", "DELETE /v2/deployments/d null"),
        ] {
            assert_eq!(sent(form).as_deref(), Some(expected), "{form}");
        }
        for bad in ["", "action=format", "action=scale&instances=-1", "action=return"] {
            assert_eq!(sent(bad), None, "{bad}");
        }
    }
}
