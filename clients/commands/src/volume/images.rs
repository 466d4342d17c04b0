//! Pulls the images of an app on the new agent of its volumes, before the app is stopped.

use anyhow::{Context as _, bail};
use api::PathId;
use client::app_path;
use command_line::print::visible;
use model::image_pull::{PullRequest, PullState, unpinned};
use stack::volumes::Host;
use stack::volumes::session::Session;
use stack::volumes::switch::Switch;
use stack::volumes::users::retry;

use crate::image_pull::{self, Forbidden};

api::responses! {
    struct AppResponse { app: AppPulls }
    struct AppPulls { pulls: Vec<PullRequest> }
}

/// Pulls the images of the apps that must stop to change their agent.
pub(super) async fn pull_for(switch: &Switch<'_>) -> anyhow::Result<()> {
    for app in switch.moving_apps().await? {
        pull(switch.session, &app, &switch.to).await?;
    }
    Ok(())
}

/// Fails if the agent can't get an image of the app or pod.
async fn pull(session: &Session, app: &PathId, to: &Host) -> anyhow::Result<()> {
    let path = format!("{}?embed=pulls", app_path(app));
    let response: AppResponse = retry(|| session.marathon.get(&path)).await?;

    for request in response.app.pulls {
        let image = unpinned(&request.image);
        let refusal =
            visible(&format!("{app} keeps running where it is, because {} failed to pull {image}", to.name));
        pull_image(session, PullRequest { agents: vec![to.id.clone()], ..request }).await.context(refusal)?;
    }
    Ok(())
}

async fn pull_image(session: &Session, request: PullRequest) -> anyhow::Result<()> {
    let results = match Box::pin(image_pull::follow(&session.masters, request, true)).await {
        // Moving a volume doesn't require the right to launch tasks, as a pull does.
        Err(error) if error.is::<Forbidden>() => return Ok(()),
        results => results?,
    };

    match results.iter().find(|pull| matches!(pull.state, PullState::Failed | PullState::Unreachable)) {
        Some(failed) => bail!("{}", visible(&failed.message)),
        None => Ok(()),
    }
}
