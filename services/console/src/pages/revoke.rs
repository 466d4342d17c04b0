//! `/ui/revoke/{id}`: what `tepui token revoke ID` does, after a confirmation.

use axum::extract::Path;
use axum::response::Response;
use client::delegated::RequestError;
use client::tokens::{ISSUED_TOKENS, JOIN_TOKENS, Token};
use http::{Method, StatusCode};
use serde_json::json;
use wire::query::Query;

use super::short_form::ShortForm;
use super::tokens;
use crate::frame::{NavItem, change_error, error_page, go_to};
use crate::session::PageRequest;

async fn find(request: &PageRequest, id: &str) -> Result<Token, RequestError> {
    let token = tokens::fetch(request).await?.tokens.into_iter().find(|token| token.id == id);
    let why = "No token that you manage has this id.";
    token.ok_or_else(|| RequestError::Refused(StatusCode::NOT_FOUND, why.to_owned()))
}

pub async fn show(request: PageRequest, Path(id): Path<String>) -> Response {
    let token = match find(&request, &id).await {
        Ok(token) => token,
        Err(why) => return error_page(&request, NavItem::Tokens, "token", &why),
    };

    let summary = if token.is_current {
        "You are signed in with it. Without another login, you will need a new invitation."
    } else if token.is_join_token() {
        "Hosts and users that have joined with it are not affected."
    } else {
        "Tokens that were created with it are suspended. Logins that it has invited stay valid."
    };
    let noun = match token.kind.as_str() {
        "login" => "login",
        "user" => "invitation",
        "ci" => "CI token",
        _ => "join token",
    };
    let holder = token.user.map(|user| format!(" of {}", user.name)).unwrap_or_default();

    let form = ShortForm {
        nav_item: NavItem::Tokens,
        title: format!("Revoke the {noun} {id}{holder}?"),
        summary: summary.to_owned(),
        inputs: Vec::new(),
        submit: "Revoke",
        back: "/ui/tokens",
    };
    form.show(&request, &Query::parse(""), None).await
}

pub async fn submit(request: PageRequest, Path(id): Path<String>) -> Response {
    let revocation = async {
        if find(&request, &id).await?.is_join_token()
            && let Some(cluster) = request.cluster()
        {
            return cluster.change(Method::DELETE, &format!("{JOIN_TOKENS}/{id}"), None).await;
        }
        request.master().change(Method::PATCH, ISSUED_TOKENS, Some(&json!({"revoke": {"id": id}}))).await
    };
    match revocation.await {
        Ok(_) => go_to("/ui/tokens"),
        Err(why) => change_error(&request, NavItem::Tokens, &why),
    }
}
