//! `/ui/invite` and `/ui/new-token`: what `tepui token create user --link` and `tepui token create ci` do.

use askama::Template;
use axum::response::Response;
use bytes::Bytes;
use client::delegated::RequestError;
use client::new_tokens::{
    ServerAddress, TokenOrder, User, demotion_warning, holder_warning, namesake_warning,
    second_invitation_warning,
};
use http::StatusCode;
use model::time::parse_duration;
use security::access::{AccessRecord, Path};
use wire::query::{Query, encode};

use super::short_form::{Input, Kind, ShortForm, invalid, needs_role};
use crate::frame::{Frame, NavItem, error_page, page};
use crate::parts::Time;
use crate::roles::Roles;
use crate::session::PageRequest;
use crate::time;

/// The last choice is only for invitations.
const ROLES: &[(&str, &str)] = &[
    ("view", "view: read workloads and logs"),
    ("edit", "edit: also deploy and set secrets"),
    ("admin", "admin: also grant roles"),
    ("", "Keep the roles of an existing user"),
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Invitation,
    Ci,
}

#[derive(Template)]
#[template(path = "new-token.html")]
struct CreatedPage {
    frame: Frame,
    purpose: Purpose,
    user: User,
    token: String,
    expiry: Option<Time>,
}

pub async fn invitation(request: PageRequest) -> Response {
    Purpose::Invitation.show(&request).await
}

pub async fn token(request: PageRequest) -> Response {
    Purpose::Ci.show(&request).await
}

pub async fn invite(request: PageRequest, body: Bytes) -> Response {
    Purpose::Invitation.submit(&request, &body).await
}

pub async fn create(request: PageRequest, body: Bytes) -> Response {
    Purpose::Ci.submit(&request, &body).await
}

fn inputs(roles: &'static [(&str, &str)], lifetime_hint: &'static str) -> Vec<Input> {
    vec![
        Input { name: "name", label: "Name", kind: Kind::Required, hint: "It appears in the audit log." },
        Input { name: "role", label: "Role", kind: Kind::Choice(roles), hint: "" },
        Input {
            name: "path",
            label: "Path",
            kind: Kind::Required,
            hint: "Where the role applies: a team such as /shop, or / for the whole cluster. There, edit gives root access to the agents.",
        },
        Input { name: "valid", label: "Valid for", kind: Kind::Optional, hint: lifetime_hint },
        Input {
            name: "server",
            label: "Address of the cluster",
            kind: Kind::Optional,
            hint: "A DNS name or a public address. Default: the servers' own addresses.",
        },
    ]
}

fn parse(values: &Query) -> Result<TokenOrder, RequestError> {
    let value = |name| values.get(name).map(str::trim).filter(|text| !text.is_empty());
    let path = value("path").ok_or_else(|| invalid("the path is empty; the whole cluster is /"))?;
    Ok(TokenOrder {
        user: User {
            name: value("name").ok_or_else(|| invalid("the name is empty"))?.to_owned(),
            role: value("role").map(str::parse).transpose().map_err(invalid)?,
            is_default_role: false,
            path: Path::parse(path).map_err(invalid)?,
        },
        lifetime: value("valid").map(parse_duration).transpose().map_err(invalid)?,
        servers: value("server").map(ServerAddress::parse_list).transpose().map_err(invalid)?,
    })
}

impl Purpose {
    fn form(self) -> ShortForm {
        match self {
            Purpose::Invitation => ShortForm {
                nav_item: NavItem::Users,
                title: "Invite a user".to_owned(),
                summary: "You get a link that signs one person in, to the console or the CLI.".to_owned(),
                inputs: inputs(ROLES, "Such as 7days. Default: 24 hours."),
                submit: "Create the invitation",
                back: "/ui/users",
            },
            Purpose::Ci => ShortForm {
                nav_item: NavItem::Tokens,
                title: "Create a CI token".to_owned(),
                summary: "A CI token lets a pipeline or another program use the cluster.".to_owned(),
                inputs: inputs(&ROLES[..3], "Such as 30days. Default: 90 days, or until your login expires."),
                submit: "Create the token",
                back: "/ui/tokens",
            },
        }
    }

    async fn show(self, request: &PageRequest) -> Response {
        let form = self.form();
        let roles = Roles::load(request).await;
        if !roles.may_administer_some() {
            return error_page(request, form.nav_item, "form", &needs_role("admin"));
        }
        // The whole cluster is never the default.
        let path = match &roles.administered_paths()[..] {
            [team] if !team.is_root() => team.to_string(),
            _ => String::new(),
        };
        let role = if self == Purpose::Invitation { "view" } else { "edit" };
        form.show(request, &Query::parse(&format!("role={role}&path={}", encode(&path))), None).await
    }

    async fn submit(self, request: &PageRequest, body: &[u8]) -> Response {
        let values = Query::parse(&String::from_utf8_lossy(body));
        match Box::pin(self.issue(request, &values)).await {
            Ok(created) => page(StatusCode::OK, &created),
            Err(why) => self.form().show(request, &values, Some(why)).await,
        }
    }

    async fn issue(self, request: &PageRequest, values: &Query) -> Result<CreatedPage, RequestError> {
        let order = parse(values)?;
        let user = order.user.clone();
        let master = request.master();
        let cluster = request.cluster();
        let record = master.get::<AccessRecord>("/access").await;
        let warning =
            record.as_ref().ok().and_then(|record| holder_warning(record, &user, true, cluster.is_some()));

        let (noun, created) = match self {
            Purpose::Invitation => {
                let cluster = cluster.ok_or_else(|| invalid("only `tepui server` has invitations"))?;
                if let Some(warning) = namesake_warning(&record?, &user) {
                    return Err(invalid(format!(
                        "{warning}. Choose another name, or keep that user's roles, with a path that covers them."
                    )));
                }

                let tokens = super::tokens::fetch(request).await?.tokens;
                if let Some(warning) = second_invitation_warning(&tokens, &user) {
                    return Err(invalid(format!("{warning}. Revoke the first one, or choose another name.")));
                }
                ("Invitation", order.invite(&cluster).await?)
            }
            Purpose::Ci => {
                let role = user.role.ok_or_else(|| invalid("a CI token needs a role"))?;
                if let Some(warning) = demotion_warning(&record?, &user) {
                    return Err(invalid(format!("{warning}. Choose another name.")));
                }
                ("CI token", order.create_for_ci(role, &master, cluster.as_ref()).await?)
            }
        };

        let title = format!("{noun} for {}", user.name);
        let mut frame = Frame::load(request, self.form().nav_item, title, String::new()).await;
        frame.is_live = false;
        if let Some(warning) = warning {
            frame.notes.push(warning);
        }
        let expiry = created.expires.map(|at| Time::ago(at as f64, time::now()));
        Ok(CreatedPage { frame, purpose: self, user, token: created.token, expiry })
    }
}
