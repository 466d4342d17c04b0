//! `tepui app explain`: explains why instances of an app don't run, and what to do.

use api::PathId;
use api::definition::Definition;
use clap::{ArgMatches, Command};
use client::{App, Details, Marathon, Queue, Queued, decoration};
use command_line::connection::{Connection, MarathonClientFlags};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, run_async};
use command_line::print::{self, TextTable, visible};
use sdk::explanation::Explanation;
use serde_json::{Value, json};
use stack::logic::health::status;
use stack::logic::network::routes::routes_of;
use stack::read::feed::Feed;

use super::{app_argument, app_or_service, listeners, offers, reported, traffic};
use crate::network::separation;

pub(super) const FLAGS: FlagSet = FlagSet::of::<MarathonClientFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Explain why an app's instances are not running or serving, and suggest a fix")
        .after_help("--json prints the app's entry in Marathon's /v2/queue, and its requests at the ingress.")
        .arg(app_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let (marathon, id) = (Connection::new(flags).marathon()?, app_or_service(flags, matches)?);
    let as_json = flags.json()?;

    run_async(async {
        let app = marathon.app(&id).await?;
        // Marathons other than tepui's ignore `id` and return all apps.
        let path = format!("/v2/queue?embed=lastUnusedOffers&embed=explanation&id={id}");
        let queue: Queue = marathon.get(&path).await?;
        let queued = offers::queued(&queue, &id);

        if as_json {
            let queue: Vec<&Value> = queued.iter().map(|entry| &entry.json).collect();
            let mut answer = json!({"queue": queue});
            if let Some(requests) = traffic::fetch(&marathon, &id).await
                && requests.latest().is_some()
            {
                answer["traffic"] = json!(requests);
            }
            return Ok(print::json(&answer)?);
        }

        let Details { apps, explanation, expected_ports, .. } = marathon.details(&id).await?;
        let mut explained = explanation.unwrap_or_else(|| summary(&app, queued.map(|entry| &entry.typed)));
        if let Some(expected) = expected_ports {
            let is_running = apps.iter().any(|app| ["running", "healthy"].contains(&app.state.as_str()));
            explained = listeners::explain(
                explained,
                &listeners::find_closed(&marathon, &expected).await,
                !is_running,
            );
        }

        let (mut problems, requests) =
            tokio::join!(Box::pin(reported::by_hosts(flags, &id)), traffic::fetch(&marathon, &id));
        // Marathon and the gateways both report a closed route.
        for problem in routes_of(&Definition::of_app(&app.json)).iter().flat_map(|routes| &routes.problems) {
            if explained.remedies.iter().any(|remedy| remedy.contains(problem)) {
                problems.retain(|reported| !reported.contains(problem));
            }
        }

        explained.remedies.extend(problems);
        explained.remedies.extend(traffic::describe(&app, requests.as_ref()));
        explained.remedies.extend(Box::pin(describe_separation(&marathon, &app)).await);
        Ok(print_explanation(&id, &explained)?)
    })
}

/// What the Compose networks of a service keep it from reaching, which may be why it fails.
async fn describe_separation(marathon: &Marathon, app: &App) -> Option<String> {
    let networks = separation::networks_of_app(app)?;
    let stack = app.labels.get(model::services::STACK_LABEL)?.as_str()?;
    separation::describe(&networks, &decoration(Feed::new(marathon, stack).next().await)?.apps)
}

/// An explanation for an app of a Marathon other than tepui's, made from its state and the queue.
fn summary(app: &App, queued: Option<&Queued>) -> Explanation {
    let reason = queued.and_then(offers::summary);
    reason.into_iter().fold(Explanation::new(status::progress(app)), Explanation::with_remedy)
}

fn print_explanation(id: &PathId, explained: &Explanation) -> std::io::Result<()> {
    print::line(&visible(&format!("{id}: {}", explained.headline)))?;
    if !explained.rows.is_empty() {
        let [place, reason] = explained.columns.each_ref().map(|column| column.to_uppercase());
        let mut table = TextTable::new(&[place.as_str(), reason.as_str()]);
        explained.rows.iter().for_each(|row| table.row([row.place.clone(), row.reason.clone()]));
        table.print()?;
    }
    explained.remedies.iter().try_for_each(|remedy| print::line(&visible(remedy)))
}

#[cfg(test)]
mod tests {
    use client::view;

    use super::*;

    #[test]
    fn apps_of_other_marathon_servers_get_a_short_explanation() {
        let reasons = json!([{"reason": "InsufficientCpus", "declined": 2}]);
        let offers =
            json!({"processedOffersCount": 2, "unusedOffersCount": 2, "rejectSummaryLastOffers": reasons});
        let explained =
            summary(&view(&json!({"instances": 2})), Some(&view(&json!({"processedOffersSummary": offers}))));
        assert_eq!(explained.headline, "0 of 2 instances run");
        assert_eq!(explained.remedies, ["no agent fits (too few cpus are free)"]);
    }
}
