//! A page with a form of a few inputs, for secrets and tokens. The server that hosts the console refuses forms of
//! foreign pages, and the one that makes the change authorizes it.

use askama::Template;
use axum::response::Response;
use client::delegated::RequestError;
use http::StatusCode;
use wire::query::Query;

use crate::frame::{Frame, NavItem, page, session_ended};
use crate::session::PageRequest;

pub enum Kind {
    Required,
    Optional,
    /// Values, each with its text.
    Choice(&'static [(&'static str, &'static str)]),
    /// Masked while it is typed, and never sent back.
    Secret,
}

pub struct Input {
    pub name: &'static str,
    pub label: &'static str,
    pub kind: Kind,
    pub hint: &'static str,
}

pub struct ShortForm {
    pub nav_item: NavItem,
    pub title: String,
    pub summary: String,
    pub inputs: Vec<Input>,
    /// Text of the button.
    pub submit: &'static str,
    /// The list that it belongs to.
    pub back: &'static str,
}

#[derive(Template)]
#[template(path = "short-form.html")]
struct FormPage<'a> {
    frame: Frame,
    form: ShortForm,
    values: &'a Query,
    error: String,
}

impl FormPage<'_> {
    fn value(&self, input: &Input) -> &str {
        self.values.get(input.name).unwrap_or_default()
    }
}

impl ShortForm {
    /// Renders the form with these values, and the reason why they were refused.
    pub async fn show(
        self,
        request: &PageRequest,
        values: &Query,
        refusal: Option<RequestError>,
    ) -> Response {
        let (status, error) = match refusal {
            Some(RequestError::Unauthorized) => return session_ended(request),
            Some(why) => (why.status(), why.text()),
            None => (StatusCode::OK, String::new()),
        };
        let frame = Box::pin(Frame::load(request, self.nav_item, &self.title, String::new())).await;
        page(status, &FormPage { frame: Frame { is_live: false, ..frame }, form: self, values, error })
    }
}

pub fn invalid(why: impl ToString) -> RequestError {
    RequestError::Refused(StatusCode::UNPROCESSABLE_ENTITY, why.to_string())
}

pub fn needs_role(role: &str) -> RequestError {
    RequestError::Refused(StatusCode::FORBIDDEN, format!("It needs the role {role}."))
}
