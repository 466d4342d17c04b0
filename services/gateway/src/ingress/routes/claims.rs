//! Resolves the apps' claims to host paths and ports. If two apps claim the same one, one wins and the other
//! is logged.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use routing::claims::Claim as Name;
use serving::problems::{Problem, ProblemKind};

use super::seniority::Seniorities;
use super::{Route, RoutingTable, Workload};
use crate::ingress::instances::{Instance, Instances};
use crate::ingress::labels::{HostPattern, PathPattern, RouteOptions};
use crate::ingress::outcomes::Outcomes;
use crate::ingress::waiting::{AppOutages, Outage};

/// The target of a claim.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Place {
    /// On the HTTP port, or with `true` on the HTTPS port.
    Path(bool, HostPattern, PathPattern),
    Port(u16),
    /// What no route matches on this port of the ingress.
    DefaultRoute(u16),
}

impl Place {
    fn name(&self) -> Name {
        match self {
            Place::Path(_, host, path) => Name::path(host, path),
            Place::Port(port) => Name::port(*port),
            Place::DefaultRoute(_) => Name::catch_all(),
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Place::Path(_, host, path) => write!(f, "{host}{}", path.text()),
            Place::Port(port) => write!(f, "port {port}"),
            Place::DefaultRoute(port) => write!(f, "the default route of port {port}"),
        }
    }
}

/// The claim of one app.
#[derive(Clone, Debug)]
pub(super) struct Claim {
    pub(super) options: Arc<RouteOptions>,
    pub(super) weight: i64,
    /// Only a redirect to HTTPS, which gives way to the app's other claims.
    pub(super) is_fallback: bool,
    /// Whether the app has any task that isn't being killed, healthy or not.
    pub(super) has_tasks: bool,
    /// Whether a stack keeps the place even without tasks.
    pub(super) is_held: bool,
    /// Since when the app has had no task at all.
    pub(super) absent_since: Option<Instant>,
    pub(super) instances: Vec<Arc<Instance>>,
    pub(super) outage: Arc<Outage>,
}

/// The claims of one app.
#[derive(Debug, Default)]
pub(super) struct AppClaims(BTreeMap<Place, (usize, Claim)>);

impl AppClaims {
    /// Adds a claim from one version of the app's labels; higher numbers are newer. During a rolling update,
    /// old and new instances share the requests, with the new options. Of duplicate claims within one
    /// version, the first wins.
    pub(super) fn add(&mut self, place: Place, version: usize, claim: &Claim) {
        let Some((current_version, current)) = self.0.get_mut(&place) else {
            self.0.insert(place, (version, claim.clone()));
            return;
        };
        // A real claim replaces a fallback. Two claims of the same kind are merged if their versions differ.
        if current.is_fallback != claim.is_fallback {
            if current.is_fallback {
                (*current_version, *current) = (version, claim.clone());
            }
        } else if *current_version != version {
            let (newer, older) =
                if *current_version < version { (claim, &*current) } else { (&*current, claim) };
            let instances = newer.instances.iter().chain(&older.instances).cloned().collect();
            let has_tasks = newer.has_tasks || older.has_tasks;
            (*current_version, *current) =
                ((*current_version).max(version), Claim { instances, has_tasks, ..newer.clone() });
        }
    }
}

/// An app as a party to conflicts.
#[derive(Clone)]
pub(super) struct Claimant {
    pub(super) app: Workload,
    /// Apps with lower numbers are older.
    pub(super) number: u64,
    /// The command that makes it give up the routes that it holds.
    pub(super) stop_command: Option<String>,
    pub(super) outages: Arc<AppOutages>,
}

/// The current winner of a place.
struct Owner {
    claimant: Claimant,
    claim: Claim,
    /// Lower for an app that had the place earlier.
    seniority: u64,
}

impl Owner {
    /// The greatest wins. Services of one stack have the same seniority, so they stand in for each other.
    fn rank(&self) -> impl Ord + use<> {
        let Claim { has_tasks, is_held, weight, .. } = self.claim;
        (has_tasks || is_held, weight, Reverse(self.seniority), has_tasks, Reverse(self.claimant.number))
    }
}

/// The claims of all apps.
#[derive(Default)]
pub(super) struct Claims {
    owners: BTreeMap<Place, Owner>,
    /// Problems of apps that lost a conflict.
    pub(super) conflicts: Vec<Problem>,
}

impl Claims {
    /// Adds an app's claims. The larger weight wins, then the app that had the place first. Apps without tasks come last,
    /// unless they hold their routes.
    pub(super) fn add(&mut self, claimant: &Claimant, seniorities: &Seniorities, claims: AppClaims) {
        for (place, (_, claim)) in claims.0 {
            let seniority = seniorities.number_of(&place.name());
            let mut owner = Owner { claimant: claimant.clone(), claim, seniority };
            if let Some(current) = self.owners.get_mut(&place) {
                if owner.rank() > current.rank() {
                    std::mem::swap(&mut owner, current);
                }

                // After the swap, `owner` is the loser. The place has been unused only since both apps are absent.
                let absences = current.claim.absent_since.zip(owner.claim.absent_since);
                current.claim.absent_since = absences.map(|(winner, loser)| winner.max(loser));

                if owner.claim.has_tasks {
                    let cause = format!(
                        "{place} belongs to app '{}', which had it first or has a larger weight, so app '{}' gets no \
                         requests for it",
                        current.claimant.app.name, owner.claimant.app.name
                    );
                    let address = if matches!(place, Place::Path(..)) { "host name" } else { "port" };
                    let cure = format!("give it another {address} in its labels, and deploy it again");
                    let remedy = match &current.claimant.stop_command {
                        Some(command) => format!("{cure}; only if it is meant to take over, run `{command}`"),
                        None => cure,
                    };
                    self.conflicts.push(owner.claimant.app.problem(
                        ProblemKind::RouteConflict,
                        cause,
                        &remedy,
                    ));
                }
            } else {
                self.owners.insert(place, owner);
            }
        }
    }

    /// Makes the table of all apps that got what they claimed.
    pub(super) fn into_table(self, outcomes: &Outcomes) -> RoutingTable {
        let mut table = RoutingTable { is_known: true, ..RoutingTable::default() };
        for (place, Owner { claimant: Claimant { app, outages, .. }, claim, .. }) in self.owners {
            let instances = Instances::new(claim.instances);
            let counters = if claim.options.is_tcp { Arc::default() } else { outcomes.counters(&app) };
            let route = Arc::new(Route {
                app: app.name.clone(),
                workload: app,
                has_tasks: claim.has_tasks,
                absent_since: claim.absent_since,
                options: claim.options,
                instances,
                counters,
                app_outages: outages,
                outage: claim.outage,
            });
            match place {
                Place::Path(false, host, path) => table.http.add(host, path, route),
                Place::Path(true, host, path) => table.https.add(host, path, route),
                Place::Port(port) => _ = table.tcp.insert(port, route),
                Place::DefaultRoute(port) => _ = table.defaults.insert(port, route),
            }
        }
        table
    }
}
