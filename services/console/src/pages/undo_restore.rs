//! `/ui/undo-restore?copies=…`: what `tepui volume restore ID1,ID2` does with the copies that a restore has replaced.

use anyhow::ensure;
use axum::response::Response;
use client::delegated::RequestError;
use http::StatusCode;
use stack::volumes::listing::fetch_all;
use stack::volumes::restore::{Restore, find_replaced};
use stack::volumes::session::Session;
use wire::query::Query;

use super::short_form::ShortForm;
use crate::activities::{About, Gate, Refusal};
use crate::frame::{NavItem, change_error, error_page, go_to};
use crate::roles::Roles;
use crate::session::PageRequest;
use crate::user_servers::UserServers;

const VOLUMES: &str = "/ui/volumes";

struct Order {
    servers: UserServers,
    roles: Roles,
    ids: String,
}

impl Order {
    async fn of(request: &PageRequest) -> Result<Order, RequestError> {
        let ids = request.parameter("copies").unwrap_or_default().to_owned();
        Ok(Order { servers: UserServers::of(request)?, roles: Roles::load(request).await, ids })
    }

    async fn plan<'a>(&self, session: &'a Session) -> anyhow::Result<Restore<'a>> {
        let volumes = Box::pin(fetch_all(&session.master(), &session.marathon)).await?;
        let gone = "That data was purged or brought back, or its volume was deleted or moved.";
        let pairs = find_replaced(&volumes, &self.ids)
            .ok_or_else(|| Refusal(StatusCode::NOT_FOUND, gone.to_owned()))?;
        for (_, live) in &pairs {
            ensure!(self.roles.may_edit(&live.volume), Refusal::needs_editor(&live.volume));
        }
        Box::pin(Restore::of_replaced(session, self.servers.jobs(), &pairs)).await
    }
}

async fn preview(request: &PageRequest) -> Result<ShortForm, RequestError> {
    let order = Order::of(request).await?;
    let work = async move || {
        let session = order.servers.session().await?;
        let restore = Box::pin(order.plan(&session)).await?;
        Ok(ShortForm {
            nav_item: NavItem::Volumes,
            title: format!("Bring back the former data of {}?", restore.names()),
            summary: restore.switch.consequence().replace('`', ""),
            inputs: Vec::new(),
            submit: "Undo the restore",
            back: VOLUMES,
        })
    };
    Ok(request.console.activities.preview(work).await?.0)
}

pub async fn show(request: PageRequest) -> Response {
    match Box::pin(preview(&request)).await {
        Ok(form) => form.show(&request, &Query::parse(""), None).await,
        Err(why) => error_page(&request, NavItem::Volumes, "replaced copy", &why),
    }
}

async fn start(request: &PageRequest) -> Result<String, RequestError> {
    let about = About {
        title: "Undo of a restore".to_owned(),
        nav_item: NavItem::Volumes,
        owner: request.logins.name.clone(),
        back: VOLUMES.to_owned(),
        again: request.here(),
    };

    let order = Order::of(request).await?;
    let work = async move |gate: Gate| {
        let session = order.servers.session().await?;
        let restore = Box::pin(order.plan(&session)).await?;
        let result = format!("{}: the former data is back", restore.names());
        gate.open();
        restore.run().await.map(|()| result)
    };
    request.console.activities.start(about, work).await
}

pub async fn submit(request: PageRequest) -> Response {
    match Box::pin(start(&request)).await {
        Ok(activity) => go_to(&activity),
        Err(why) => change_error(&request, NavItem::Volumes, &why),
    }
}
