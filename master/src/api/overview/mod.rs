//! `/overview`: summaries of the cluster for web pages and scripts. Sums, filters and sorting are done here and lists
//! are divided into pages, so responses are small whatever the size of the cluster.
//!
//! Unlike the older pages these have no counterpart in Mesos. Times are seconds since the epoch, memory and disk MB.

mod agents;
mod cluster;
mod frameworks;
mod reservations;
mod roles;
mod tasks;

use http::{StatusCode, Uri};
use model::overview::{self, Named};
use model::problems::ProblemList;
use model::resources::Amount;
use model::{Milli, Resource, Resources};
use security::Caller;
use serde_json::json;
use serving::clock;
use wire::v1;

pub use roles::explain;

use super::{Api, HttpResult, json_response, stopped, text};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OverviewPage {
    /// `/overview`: sums over the whole cluster, and problems.
    Cluster,
    /// `/overview/agents`: `q`, `state`, `sort`, `order`, `offset`, `limit`.
    Agents,
    /// `/overview/frameworks`: with roles and outstanding offers.
    Frameworks,
    /// `/overview/reservations`: `q`, `agent_id`, `id`, `offset`, `limit`.
    Reservations,
    /// `/overview/roles`: `q`, `offset`, `limit`; or `role` for one role with its reservations.
    Roles,
    /// `/overview/tasks`: `q`, `state`, `framework_id`, `agent_id`, `offset`, `limit`; newest first.
    Tasks,
    /// `/overview/task`: all details of the task `task_id`, of `framework_id` if that is given.
    Task,
}

pub async fn page(api: &Api, page: OverviewPage, uri: &Uri, caller: Caller) -> HttpResult {
    api.need_leader(uri)?;
    let query = super::query_of(uri);
    let now = clock::now();
    api.encode(&api.small_encoders, caller, move |about, view| {
        let answer = match page {
            OverviewPage::Cluster => Some(json!(cluster::overview(about, view, now.wall))),
            OverviewPage::Agents => Some(json!(agents::list(view, &query))),
            OverviewPage::Frameworks => Some(json!(frameworks::list(view))),
            OverviewPage::Reservations => Some(json!(reservations::list(view, &query))),
            OverviewPage::Roles => Some(json!(roles::list(view, &query))),
            OverviewPage::Tasks => Some(json!(tasks::list(view, &query))),
            OverviewPage::Task => tasks::one(view, &query).map(|task| json!(task)),
        };
        match answer {
            Some(answer) => json_response(&answer),
            None => text(StatusCode::NOT_FOUND, "No task has this id"),
        }
    })
    .await
}

/// `/overview/problems`: the problems that the client may see.
pub async fn problems(api: &Api, uri: &Uri, caller: Caller) -> HttpResult {
    api.need_leader(uri)?;
    let rights = api.policy().rights(caller.subject());
    let all_problems = api.handle.problems().await.map_err(stopped)?;
    serving::responses::blocking(move || {
        let all_problems = all_problems.into_iter().chain(serving::problems::ended_loops());
        let shown: ProblemList = all_problems.filter(|problem| rights.shows_problem(problem)).collect();
        json_response(&json!(shown))
    })
    .await
}

/// Quantities of the resources that every page shows.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
struct Amounts {
    cpus: Milli,
    mem: Milli,
    disk: Milli,
    gpus: Milli,
}

impl Amounts {
    fn of(resources: &Resources) -> Amounts {
        Amounts::sum([resources])
    }

    fn sum<'a>(parts: impl IntoIterator<Item = &'a Resources>) -> Amounts {
        let mut sum = Amounts::default();
        parts.into_iter().flat_map(Resources::iter).for_each(|resource| sum.add_one(resource));
        sum
    }

    /// Adds a resource if it is one of the four scalars, and ignores any other.
    fn add_one(&mut self, resource: &Resource) {
        let Amount::Scalar(amount) = &resource.amount else { return };
        let sum = match &*resource.name {
            "cpus" => &mut self.cpus,
            "mem" => &mut self.mem,
            "disk" => &mut self.disk,
            "gpus" => &mut self.gpus,
            _ => return,
        };
        *sum = *sum + *amount;
    }

    fn add(&mut self, other: Amounts) {
        self.cpus = self.cpus + other.cpus;
        self.mem = self.mem + other.mem;
        self.disk = self.disk + other.disk;
        self.gpus = self.gpus + other.gpus;
    }

    fn as_f64(&self) -> overview::Amounts {
        let [cpus, mem, disk, gpus] = [self.cpus, self.mem, self.disk, self.gpus].map(Milli::as_f64);
        overview::Amounts { cpus, mem, disk, gpus }
    }
}

/// Quotient of a part and a whole, from 0 to 1.
fn share(part: Milli, whole: Milli) -> f64 {
    if whole == Milli::ZERO { 0.0 } else { part.as_f64() / whole.as_f64() }
}

fn labels(labels: Option<&v1::Labels>) -> Vec<Named> {
    let labels = labels.into_iter().flat_map(|labels| &labels.labels);
    labels.map(|label| Named { name: label.key.clone(), value: label.value.clone() }).collect()
}
