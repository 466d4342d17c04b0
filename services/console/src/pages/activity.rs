//! `/ui/activity/{id}`: the progress and the result of a rollback, a backup or a restore.

use askama::Template;
use axum::extract::Path;
use axum::response::Response;
use client::delegated::RequestError;
use http::StatusCode;

use crate::activities::{About, Report};
use crate::frame::{Frame, NavItem, error_page, page};
use crate::prose;
use crate::session::PageRequest;

#[derive(Template)]
#[template(path = "activity.html")]
struct ActivityPage<'a> {
    frame: Frame,
    about: &'a About,
    report: Report,
}

impl ActivityPage<'_> {
    fn undo_link(&self) -> Option<String> {
        self.report.replaced.as_ref().map(|ids| super::link("/ui/undo-restore", &[("copies", ids)]))
    }
}

pub async fn show(request: PageRequest, Path(id): Path<String>) -> Response {
    let Some(activity) = request.console.activities.find(&id, &request.logins.name) else {
        let why = "Only the user who began it sees it, on that server, until the server restarts. The stack's history \
                   or the list of volumes shows the result.";
        let why = RequestError::Refused(StatusCode::NOT_FOUND, why.to_owned());
        return error_page(&request, NavItem::Other, "activity", &why);
    };

    let about = &activity.about;
    let frame = Box::pin(Frame::load(&request, about.nav_item, &about.title, String::new())).await;
    let report = activity.report();
    page(
        StatusCode::OK,
        &ActivityPage { frame: Frame { is_live: report.outcome.is_none(), ..frame }, about, report },
    )
}
