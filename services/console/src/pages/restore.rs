//! `/ui/restore?volume=…&backup=…`: what `tepui volume restore --backup` does. It makes a copy, or with `replace=1`
//! replaces the data of the backup's whole set. A stack's volumes are replaced by [`super::stack_restore`].

use anyhow::{Context as _, bail, ensure};
use askama::Template;
use axum::response::Response;
use bytes::Bytes;
use client::delegated::RequestError;
use http::StatusCode;
use model::named_volumes::VolumePath;
use model::overview::VolumeState;
use model::volumes::transfers::VolumeRef;
use stack::volumes::restore::{Choice, Restore, choose_companions, note_left_out};
use stack::volumes::session::Session;
use stack::volumes::{Host, Volume};
use wire::query::Query;

use super::backups::Wanted;
use super::{backups_link, moments_link};
use crate::activities::{About, Gate, Refusal, describe};
use crate::frame::{Frame, NavItem, change_error, error_page, go_to, page};
use crate::prose;
use crate::roles::Roles;
use crate::session::PageRequest;
use crate::user_servers::UserServers;

/// What the query and the form ask for.
#[derive(Clone)]
struct Order {
    wanted: Wanted,
    backup: String,
    replaces: bool,
    /// The name of the copy, or that of the volume as the user has typed it to confirm.
    name: String,
    /// The id of the agent that gets the data, if the volume's is down.
    agent: String,
}

impl Order {
    fn of(request: &PageRequest, form: &Query) -> Order {
        let [name, agent] = ["name", "agent"].map(|key| form.get(key).unwrap_or_default().trim().to_owned());
        Order {
            wanted: Wanted::of(request),
            backup: request.parameter("backup").unwrap_or_default().to_owned(),
            replaces: request.parameter("replace").is_some(),
            name,
            agent,
        }
    }
}

/// The facts of a restore.
struct Found {
    volumes: Vec<Volume>,
    volume: Volume,
    choice: Choice,
    to: Host,
    /// The agents to choose from; none if the volume's is up.
    hosts: Vec<Host>,
    /// The name of the stack that owns the volume.
    stack: Option<String>,
}

impl Found {
    async fn read(session: &Session, roles: &Roles, order: &Order) -> anyhow::Result<Found> {
        // A page shows one backup, and `latest` could be another one by the time of the click.
        let is_id = order.backup.bytes().all(|digit| digit.is_ascii_hexdigit());
        ensure!(is_id, Refusal(StatusCode::BAD_REQUEST, "Choose a backup in the volume's list.".to_owned()));
        let (volumes, volume) = order.wanted.find_editable(session, roles).await?;

        let mut hosts = session.hosts_up().await?;
        let current = hosts.iter().find(|host| host.id == volume.agent_id).cloned();
        let chosen = hosts.iter().find(|host| order.agent.is_empty() || host.id == order.agent).cloned();
        if current.is_some() {
            hosts.clear();
        }
        let to = current.or(chosen).context("No agent for the data is connected.")?;

        let subject = (&volume.reference(), Some(&volume));
        let choice = Box::pin(Choice::find(session, &volumes, subject, &to.id, &order.backup)).await?;
        let owner =
            session.master().stacks().await?.into_iter().find(|stack| stack.has_volume(&volume.volume));
        Ok(Found { volumes, volume, choice, to, hosts, stack: owner.map(|stack| stack.name) })
    }

    /// Plans to replace the data of the backup's set, and reports the CLI's notes on that.
    async fn plan_replacement<'a>(
        &self,
        session: &'a Session,
        servers: &UserServers,
    ) -> anyhow::Result<Restore<'a>> {
        let Found { volumes, choice, to, stack, .. } = self;
        if let Some(stack) = stack {
            bail!("It belongs to the stack {stack}, whose volumes and release go back together.");
        }

        let companions = choose_companions(volumes, choice);
        note_left_out(volumes, choice, &Vec::from_iter([choice].into_iter().chain(&companions)));
        Box::pin(Restore::in_place(session, servers.jobs(), volumes, choice, &companions, to.clone())).await
    }

    /// The path of a copy. A plain name lies beside a named volume, or in the team of a persistent one.
    fn path_of(&self, name: &str) -> String {
        if name.contains('/') {
            return format!("/{}", name.trim_start_matches('/'));
        }
        let directory = match self.choice.volume.path() {
            Some(path) => path.directory().to_owned(),
            None => format!("/{}", self.volume.role.trim_start_matches('*')),
        };
        format!("{}/{name}", directory.trim_end_matches('/'))
    }

    fn suggested_name(&self) -> String {
        let volume = &self.volume;
        let name = volume.app.as_ref().unwrap_or(&volume.volume).rsplit('/').next().unwrap_or_default();
        self.path_of(&format!("{name}-{:.8}", self.choice.backup.id))
    }
}

struct Preview {
    stack: Option<String>,
    hosts: Vec<Host>,
    /// Its agent may still write to it, so no other agent can take its place.
    is_unreachable: bool,
    suggested_name: String,
    /// What a replacement does, or why it can't be done.
    consequence: Option<Result<String, String>>,
}

async fn preview(servers: &UserServers, roles: &Roles, order: &Order) -> anyhow::Result<Preview> {
    let session = servers.session().await?;
    let found = Box::pin(Found::read(&session, roles, order)).await?;

    let mut consequence = None;
    if order.replaces {
        let planned = found.plan_replacement(&session, servers).await;
        consequence =
            Some(planned.map(|restore| restore.switch.consequence()).map_err(|error| describe(&error)));
    }
    let is_unreachable = found.volume.state == VolumeState::Unreachable;
    let suggested_name = found.suggested_name();
    Ok(Preview { stack: found.stack, is_unreachable, suggested_name, hosts: found.hosts, consequence })
}

async fn run(servers: &UserServers, roles: &Roles, order: &Order, gate: Gate) -> anyhow::Result<String> {
    let invalid = |why: String| Refusal(StatusCode::UNPROCESSABLE_ENTITY, why);
    let session = servers.session().await?;
    let found = Box::pin(Found::read(&session, roles, order)).await?;
    let Found { volumes, choice, to, .. } = &found;

    let (restore, volume) = if order.replaces {
        let name = &order.wanted.name;
        ensure!(
            order.name == *name,
            invalid(format!("To replace its data, type the volume's name, {name}."))
        );
        (found.plan_replacement(&session, servers).await?, choice.volume.clone())
    } else {
        let path = found.path_of(&order.name);
        ensure!(roles.may_edit(&path), Refusal::needs_editor(&path));
        let copy = VolumeRef::named(&path.parse::<VolumePath>().map_err(|why| invalid(why.to_string()))?);
        (
            Box::pin(Restore::as_copy(&session, servers.jobs(), volumes, choice, &copy, to.clone())).await?,
            copy,
        )
    };

    gate.open();
    restore.run().await?;
    Ok(format!("{volume} on {}: restored from {:.8}", to.name, choice.backup.id))
}

#[derive(Template)]
#[template(path = "restore.html")]
struct RestorePage<'a> {
    frame: Frame,
    order: &'a Order,
    preview: Preview,
    notes: Vec<String>,
    /// Why the last submission was refused.
    error: String,
}

impl RestorePage<'_> {
    /// Whether the form can succeed, perhaps with another agent.
    fn has_form(&self) -> bool {
        !matches!(self.preview.consequence, Some(Err(_)))
            || (self.preview.hosts.len() > 1 && !self.preview.is_unreachable && self.preview.stack.is_none())
    }
}

async fn render(
    request: &PageRequest,
    order: &Order,
    refusal: Option<&RequestError>,
) -> Result<Response, RequestError> {
    let servers = UserServers::of(request)?;
    let roles = Roles::load(request).await;
    let previewed = order.clone();
    let work = async move || preview(&servers, &roles, &previewed).await;
    let (preview, notes) = request.console.activities.preview(work).await?;

    let name = &order.wanted.name;
    let title = if order.replaces {
        format!("Replace the data of {name}?")
    } else {
        format!("Restore {name} as a copy")
    };
    let frame = Frame {
        is_live: false,
        ..Box::pin(Frame::load(request, NavItem::Volumes, title, String::new())).await
    };
    let (status, error) = refusal.map_or((StatusCode::OK, String::new()), |why| (why.status(), why.text()));
    Ok(page(status, &RestorePage { frame, order, preview, notes, error }))
}

pub async fn show(request: PageRequest) -> Response {
    let rendered = Box::pin(render(&request, &Order::of(&request, &Query::parse("")), None)).await;
    rendered.unwrap_or_else(|why| error_page(&request, NavItem::Volumes, "restore", &why))
}

pub async fn submit(request: PageRequest, body: Bytes) -> Response {
    let order = Order::of(&request, &Query::parse(&String::from_utf8_lossy(&body)));
    match Box::pin(start(&request, order.clone())).await {
        Ok(activity) => go_to(&activity),
        Err(why) => {
            let rendered = Box::pin(render(&request, &order, Some(&why))).await;
            rendered.unwrap_or_else(|_| change_error(&request, NavItem::Volumes, &why))
        }
    }
}

async fn start(request: &PageRequest, order: Order) -> Result<String, RequestError> {
    let name = &order.wanted.name;
    let about = About {
        title: format!("Restore of {name}"),
        nav_item: NavItem::Volumes,
        owner: request.logins.name.clone(),
        // The restored volume is another copy, or has another name.
        back: "/ui/volumes".to_owned(),
        again: backups_link(name, ""),
    };

    let servers = UserServers::of(request)?;
    let roles = Roles::load(request).await;
    request.console.activities.start(about, async move |gate| run(&servers, &roles, &order, gate).await).await
}
