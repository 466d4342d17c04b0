//! The web console: server-rendered pages about a cluster.
//!
//! It reads its data from the public HTTP APIs of the masters, Marathon and Chronos with the user's
//! credentials, so it can't show or do more than the user may. Agents are reached through the leading master.
//! The console never connects to an address that a framework or task has supplied.
//!
//! `session` identifies the user, `pages` has a module per page, and `parts` has shared components. `activities`
//! runs rollbacks and restores with the CLI's code, from the crate `stack`.
//! Untrusted text reaches a page only through templates, which escape it.

#![forbid(unsafe_code)]

mod activities;
mod amounts;
mod forms;
mod frame;
mod instance_names;
mod labels;
mod log_text;
mod menu;
mod pages;
mod parts;
mod prose;
mod readable;
mod roles;
mod screen;
mod session;
mod time;
mod user_servers;
mod websocket;

use std::sync::Arc;

use authority::ClusterView;
use axum::extract::DefaultBodyLimit;
use axum::routing::{get, post};
use security::BrowserSessions;
use serving::Pages;
use tokio::sync::watch;

use crate::activities::Activities;

pub use client::delegated::Server;

/// Maximum size of a submitted form in bytes, enough for three copies of a long app definition.
const MAX_FORM: usize = 2 << 20;

/// The server that hosts a console. It decides the start page, and whose credentials a user needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConsoleHost {
    /// A master or a gateway.
    Cluster,
    Marathon,
    Chronos,
}

/// Configuration of a console.
#[derive(Debug)]
pub struct ConsoleSettings {
    /// Port of the server that hosts the console.
    pub port: u16,
    /// Whether the port uses TLS.
    pub is_encrypted: bool,
    pub host: ConsoleHost,
    /// Name of the cluster; empty if it is unset or unknown.
    pub cluster: String,
    /// The leading master.
    pub master: Server,
    /// The Marathon whose apps are displayed.
    pub marathon: Option<Server>,
    /// The Chronos whose jobs are displayed.
    pub chronos: Option<Server>,
    /// The cluster service, if this is a part of `tepui server`.
    pub cluster_service: Option<Server>,
    /// The servers and settings of that cluster.
    pub view: Option<watch::Receiver<ClusterView>>,
}

/// State that all pages share.
#[derive(Debug)]
struct Console {
    settings: ConsoleSettings,
    sessions: BrowserSessions,
    activities: Activities,
}

/// The pages, all below `/ui/`.
pub fn pages(settings: ConsoleSettings) -> Pages {
    let sessions = BrowserSessions::new(settings.port, "/ui", settings.is_encrypted);
    let console = Arc::new(Console { settings, sessions, activities: Activities::default() });
    axum::Router::new()
        .route("/ui", get(pages::home))
        .route("/ui/", get(pages::home))
        .route("/ui/cluster", get(pages::cluster::show))
        .route("/ui/stacks", get(pages::stacks::list))
        .route("/ui/stack/{*name}", get(pages::stacks::show).post(pages::stack_actions::act))
        .route("/ui/rollback/{*name}", get(pages::rollback::show).post(pages::rollback::submit))
        .route("/ui/moments/{*name}", get(pages::moments::show).post(pages::moments::take))
        .route(
            "/ui/restore-stack/{*name}",
            get(pages::stack_restore::show).post(pages::stack_restore::submit),
        )
        .route("/ui/activity/{id}", get(pages::activity::show))
        .route("/ui/apps", get(pages::apps::show))
        .route("/ui/new", get(pages::edit::app).post(pages::edit::send_app))
        .route("/ui/edit/{*id}", get(pages::edit::app).post(pages::edit::send_app))
        .route("/ui/new-job", get(pages::edit::job).post(pages::edit::send_job))
        .route("/ui/edit-job/{name}", get(pages::edit::job).post(pages::edit::send_job))
        .route("/ui/app/{*id}", get(pages::app::show).post(pages::app_actions::act))
        .route("/ui/jobs", get(pages::jobs::show))
        .route("/ui/job/{name}", get(pages::job::show).post(pages::job::act))
        .route("/ui/agents", get(pages::agents::show))
        .route("/ui/agent/{id}", get(pages::agent::show).post(pages::agent_actions::act))
        .route("/ui/audit", get(pages::audit::show))
        .route("/ui/networks", get(pages::networks::show))
        .route("/ui/volumes", get(pages::volumes::show))
        .route("/ui/backups", get(pages::backups::show).post(pages::backups::take))
        .route("/ui/restore", get(pages::restore::show).post(pages::restore::submit))
        .route("/ui/undo-restore", get(pages::undo_restore::show).post(pages::undo_restore::submit))
        .route("/ui/images", get(pages::images::show))
        .route("/ui/secrets", get(pages::secrets::show))
        .route("/ui/teams", get(pages::teams::list))
        .route("/ui/team/{name}", get(pages::teams::show))
        .route("/ui/users", get(pages::tokens::users))
        .route(
            "/ui/abandon-restore/{name}",
            get(pages::stack_restore::show_abandon).post(pages::stack_restore::abandon),
        )
        .route("/ui/role/{name}", get(pages::user_forms::role).post(pages::user_forms::change_role))
        .route("/ui/remove-user/{name}", get(pages::user_forms::removal).post(pages::user_forms::remove))
        .route("/ui/schedule", get(pages::schedule_form::show).post(pages::schedule_form::submit))
        .route("/ui/tokens", get(pages::tokens::tokens))
        .route("/ui/set-secret", get(pages::secret_form::show).post(pages::secret_form::submit))
        .route("/ui/invite", get(pages::token_forms::invitation).post(pages::token_forms::invite))
        .route("/ui/new-token", get(pages::token_forms::token).post(pages::token_forms::create))
        .route("/ui/revoke/{id}", get(pages::revoke::show).post(pages::revoke::submit))
        .route("/ui/frameworks", get(pages::frameworks::show))
        .route("/ui/roles", get(pages::roles::show))
        .route("/ui/task/{framework}/{task}", get(pages::task::show))
        .route("/ui/task/{framework}/{task}/log", get(pages::files::log))
        .route("/ui/log-wait", get(pages::log_wait::any))
        .route("/ui/task/{framework}/{task}/download", get(pages::files::download))
        .route(
            "/ui/terminal/{agent}/{container}/{id}",
            get(pages::terminal::connect).put(pages::terminal::start).post(pages::terminal::write),
        )
        .route("/ui/sign-in", get(pages::sign_in::show).post(pages::sign_in::sign_in))
        .route(sso::SIGN_IN_PATH, get(pages::sign_in::single_sign_on))
        .route("/ui/sign-out", post(pages::sign_in::sign_out))
        .route("/ui/{*rest}", get(pages::nothing_there))
        .merge(serving::static_files(&[
            ("/ui/console.css", include_bytes!("../assets/console.css")),
            ("/ui/console.js", include_bytes!("../assets/console.js")),
            ("/ui/idiomorph.js", include_bytes!("../assets/idiomorph/idiomorph.min.js")),
            ("/ui/terminal.js", include_bytes!("../assets/terminal.js")),
            ("/ui/invitation.js", include_bytes!("../assets/invitation.js")),
            ("/ui/icon.svg", include_bytes!("../assets/icon.svg")),
        ]))
        .layer(DefaultBodyLimit::max(MAX_FORM))
        .with_state(console)
}
