//! Tests of who gets the label of networks, and when.

use serde_json::{Value, json};

use super::*;
use crate::fixtures::{agent, snapshot, stack};
use crate::logic::planner::plan::Action;

const IDS: [&str; 3] = ["/app", "/db", "/proxy"];
const TIERS: [&str; 3] = ["back,front", "back", "front"];
const FLAT: [&str; 3] = ["default"; 3];
const OPEN: [&str; 3] = [""; 3];

/// Apps with these labels, in the order of [`IDS`]. An empty one is left out.
fn apps(labels: &[&str]) -> Value {
    let app = |(id, networks): (&&str, &&str)| {
        let mut labels = json!({"tepui.stack": "shop"});
        if !networks.is_empty() {
            labels[NETWORKS_LABEL] = json!(networks);
        }
        json!({"id": id, "instances": 1, "labels": labels, "networks": [{"mode": "container", "name": "shop"}]})
    };
    IDS.iter().zip(labels).map(app).collect()
}

fn scope(updated: &[&str], recreated: &[&str]) -> Scope {
    let set = |ids: &[&str]| ids.iter().map(|id| (*id).to_owned()).collect();
    Scope { updated: set(updated), recreated: set(recreated) }
}

struct Planned {
    plan: Plan,
    notes: Vec<String>,
    losses: Vec<String>,
}

impl Planned {
    fn new(stack: Stack, snapshot: &Snapshot, scope: &Scope, recorded: Option<Separation>) -> Planned {
        let mut plan = Plan { stack, is_compose: true, ..Plan::default() };
        plan.settings.separation = recorded;
        for object in &plan.stack.objects {
            plan.actions.push(match snapshot.find(object) {
                None => Action::Create,
                Some(old)
                    if scope.updated.contains(&object.id)
                        && networks_of(&old.definition) != networks_of(&object.definition) =>
                {
                    Action::Update(Vec::new())
                }
                Some(_) => Action::Keep,
            });
        }
        let old_agent =
            AgentState { separation_problem: Some("too old".to_owned()), ..agent("a2", 256, &[]) };
        let mut findings = Findings::default();
        complete(&mut plan, snapshot, &[agent("a1", 256, &[]), old_agent], &mut findings);
        assert!(findings.warnings.is_empty());
        let losses = findings.losses.into_iter().map(|loss| loss.problem.message).collect();
        Planned { plan, losses, notes: findings.notes.into_iter().map(|note| note.message).collect() }
    }

    fn labels(&self) -> Vec<&str> {
        let objects = self.plan.stack.objects.iter();
        objects.map(|object| object.definition.label(NETWORKS_LABEL).unwrap_or_default()).collect()
    }

    /// The states in the record while the plan runs, and afterwards.
    fn states(&self) -> [Separation; 2] {
        [self.plan.settings.separation, self.plan.separation.result].map(Option::unwrap)
    }
}

fn up(deployed: &[&str], wanted: [&str; 3], scope: &Scope) -> Planned {
    let snapshot = snapshot(apps(deployed));
    let mut stack = stack(apps(&OPEN));
    for (id, networks) in IDS.into_iter().zip(wanted) {
        stack.networks.insert(id.to_owned(), StackNetworks::parse(networks).unwrap());
    }
    set_labels(&mut stack, &snapshot, scope);
    Planned::new(stack, &snapshot, scope, None)
}

#[test]
fn a_new_stack_is_separated_and_unable_agents_are_named_if_that_matters() {
    let tiers = up(&[], TIERS, &scope(&IDS, &[]));
    assert_eq!(tiers.labels(), TIERS);
    assert_eq!(tiers.states(), [Separation::Complete; 2]);
    assert!(tiers.losses.len() == 1 && tiers.losses[0].contains("instances on a2,"), "{:?}", tiers.losses);
    let again = up(&TIERS, TIERS, &scope(&IDS, &[]));
    assert!(again.losses.is_empty() && again.notes[0].contains("instances on a2,"), "{:?}", again.notes);
    let flat = up(&[], FLAT, &scope(&IDS, &[]));
    assert_eq!(flat.labels(), FLAT);
    assert!(flat.notes.is_empty() && flat.losses.is_empty());
}

#[test]
fn a_deployed_stack_stays_open_until_all_services_are_recreated() {
    // The proxy is new.
    for recreated in [&[][..], &["/db"], &["/proxy"]] {
        let planned = up(&OPEN[..2], TIERS, &scope(&IDS, recreated));
        assert_eq!(planned.labels(), OPEN);
        assert_eq!(planned.states(), [Separation::Open; 2]);
        assert!(planned.notes.len() == 1 && planned.notes[0].contains("/db reaches /proxy"));
    }
    assert!(up(&OPEN, FLAT, &scope(&IDS, &[])).notes.is_empty());
    assert!(up(&OPEN, ["a;internal"; 3], &scope(&IDS, &[])).notes[0].contains("/app reaches the outside"));
    let recreated = up(&OPEN, TIERS, &scope(&IDS, &IDS));
    assert_eq!(recreated.labels(), TIERS);
    assert_eq!(recreated.states(), [Separation::Open, Separation::Complete]);
    assert!(recreated.plan.separation.widenings.is_empty());
}

#[test]
fn an_interrupted_separation_is_completed() {
    let deployed = ["", "back", ""];
    assert_eq!(up(&deployed, TIERS, &scope(&IDS, &[])).states(), [Separation::Partial, Separation::Complete]);
    let partial = up(&deployed, TIERS, &scope(&["/app"], &[]));
    assert_eq!(partial.states(), [Separation::Partial; 2]);
    assert!(partial.notes[0].contains("apply to /proxy;"), "{:?}", partial.notes);
}

#[test]
fn a_service_stays_with_a_peer_that_is_not_updated() {
    let planned = up(&TIERS, ["data,front", "data", "front"], &scope(&["/app"], &[]));
    assert_eq!(planned.labels()[0], "back,data,front");
    assert_eq!(planned.states(), [Separation::Partial; 2]);
}

#[test]
fn instances_that_run_together_share_a_network_if_both_files_say_so() {
    let choices = ["a", "b", "a,b", "c"];
    let file = |number: usize| [1, 4, 16].map(|divisor| choices[number / divisor % 4]);
    let shares = |left: &str, right: &str| left.split(',').any(|name| right.contains(name));
    // Every seventh pair of files, to keep the test short.
    for number in (0..64 * 64).step_by(7) {
        let old = file(number / 64);
        let new = file(number % 64);
        let planned = up(&old, new, &scope(&IDS, &[]));
        assert_eq!(planned.labels(), new);
        let mut between = old;
        for widening in &planned.plan.separation.widenings {
            let index = IDS.iter().position(|id| *id == widening.id).unwrap();
            assert_ne!(old[index], new[index]);
            between[index] = widening.labels[NETWORKS_LABEL].as_str().unwrap();
        }
        for (left, right) in [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)] {
            if shares(old[left], old[right]) && shares(new[left], new[right]) {
                assert!(shares(old[left], between[right]), "{old:?} {new:?}");
                assert!(shares(new[left], between[right]), "{old:?} {new:?}");
            }
        }
    }
}

#[test]
fn a_database_restarts_once_if_its_clients_wait_for_it() {
    let widened = |dependencies: &[&str]| {
        let with_dependency = |labels: &[&str]| {
            let mut apps = apps(labels);
            apps[0]["dependencies"] = json!(dependencies);
            apps
        };
        let snapshot = snapshot(with_dependency(&FLAT));
        let planned = Planned::new(stack(with_dependency(&TIERS)), &snapshot, &scope(&IDS, &[]), None);
        Vec::from_iter(planned.plan.separation.widenings.into_iter().map(|widening| widening.id))
    };
    assert_eq!(widened(&["/db"]), ["/app", "/proxy"]);
    assert_eq!(widened(&[]), IDS);
}

#[test]
fn a_rollback_undoes_only_a_separation_that_has_failed() {
    let roll_back = |recorded| {
        let snapshot = snapshot(apps(&TIERS));
        let mut release = stack(apps(&OPEN));
        keep_deployed(&mut release, &snapshot, Some(recorded));
        Planned::new(release, &snapshot, &scope(&IDS, &[]), Some(recorded))
    };
    assert_eq!(roll_back(Separation::Complete).labels(), TIERS);
    let undone = roll_back(Separation::Open);
    assert_eq!(undone.labels(), OPEN);
    assert_eq!(undone.states(), [Separation::Open; 2]);
    assert!(undone.notes[0].contains("--force_recreate"));
}
