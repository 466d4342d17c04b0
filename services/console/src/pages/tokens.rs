//! `/ui/tokens` and `/ui/users`: what `tepui token list` and `tepui user list` print.

use axum::response::Response;
use client::delegated::RequestError;
use client::tokens::{Token, TokenList, UserRow, list_users};
use security::access::AccessRecord;

use super::list::{Button, Cell, List, joined};
use crate::frame::{NavItem, error_page};
use crate::parts::{Look, Status};
use crate::roles::Roles;
use crate::session::PageRequest;

/// The last two are for admins, and for those of the whole cluster.
const USER_COLUMNS: &[&str] =
    &["Name", "Teams", "Roles", "Logins", "Invitations", "CI tokens", "Role", "User"];

pub async fn fetch(request: &PageRequest) -> Result<TokenList, RequestError> {
    Box::pin(TokenList::fetch(&request.master(), request.cluster().as_ref())).await
}

pub async fn tokens(request: PageRequest) -> Response {
    let tokens = match fetch(&request).await {
        Ok(list) => list.tokens,
        Err(why) => return error_page(&request, NavItem::Tokens, "list of tokens", &why),
    };

    let list = List {
        nav_item: NavItem::Tokens,
        title: "Tokens",
        noun: "tokens",
        source: "tepui token list",
        summary: "Your own logins, and the logins, invitations, CI tokens and join tokens that you administer.",
        button: Some(Button {
            text: "Create a CI token",
            href: "/ui/new-token",
            is_allowed: Roles::may_administer_some,
        }),
        columns: &[
            "ID",
            "Kind",
            "User",
            "Invited or created by",
            "Last use",
            "From",
            "Expires",
            "Used",
            "State",
            "Action",
        ],
        rows: tokens.iter().map(token_row).collect(),
        remarks: vec!["The kind “user” is an unused invitation. Logins from SSO are not listed.".to_owned()],
        ..List::default()
    };
    list.show(&request).await
}

fn token_row(token: &Token) -> Vec<Cell> {
    let look = match token.state_text() {
        "current" | "valid" => Look::Ok,
        _ if token.is_dead() => Look::Off,
        _ => Look::Warn,
    };
    vec![
        Cell::code(&token.id),
        Cell::text(&token.kind),
        Cell::text(token.holder()),
        Cell::text(joined(&token.maker)),
        Cell::time(token.last_use.map(|last| last.time as f64)),
        Cell::text(joined(token.last_use.map(|last| last.address))),
        Cell::time(Some(token.until as f64)),
        Cell::text(token.uses_text()),
        Cell::status(Status::new(look, token.state_text())),
        Cell::link("Revoke", format!("/ui/revoke/{}", wire::query::encode(&token.id))),
    ]
}

pub async fn users(request: PageRequest) -> Response {
    let users = async {
        let record: AccessRecord = request.master().get("/access").await?;
        let TokenList { tokens, partial } = fetch(&request).await?;
        Ok(list_users(&record, &tokens, &partial))
    };
    let users = match users.await {
        Ok(users) => users,
        Err(why) => return error_page(&request, NavItem::Users, "list of users", &why),
    };

    let roles = Roles::load(&request).await;
    let actions = usize::from(roles.may_administer_some()) + usize::from(roles.is_admin());
    let columns = &USER_COLUMNS[..USER_COLUMNS.len() - 2 + actions];

    let mut remarks = Vec::new();
    if users.iter().any(|user| user.counts_text().iter().any(|count| count == "?")) {
        remarks.push("A ? stands for tokens that you may not see.".to_owned());
    }

    let list = List {
        nav_item: NavItem::Users,
        title: "Users",
        noun: "users",
        source: "tepui user list",
        summary: "The people and programs with access to what you may view.",
        button: request.cluster().is_some().then_some(Button {
            text: "Invite a user",
            href: "/ui/invite",
            is_allowed: Roles::may_administer_some,
        }),
        columns,
        rows: users.iter().map(|user| user_cells(user).take(columns.len()).collect()).collect(),
        remarks,
        ..List::default()
    };
    list.show(&request).await
}

fn user_cells(user: &UserRow) -> impl Iterator<Item = Cell> {
    let texts = [user.name.clone(), joined(&user.teams), joined(user.roles_text())];
    let name = wire::query::encode(&user.name);
    let actions = [
        Cell::link("Change", format!("/ui/role/{name}")),
        Cell::link("Remove", format!("/ui/remove-user/{name}")),
    ];
    texts.into_iter().chain(user.counts_text()).map(Cell::text).chain(actions)
}
