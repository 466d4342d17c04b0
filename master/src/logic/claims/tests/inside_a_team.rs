//! The rights of grants below a team: a property test against a model, for host names and volumes.

use std::collections::BTreeMap;

use model::named_volumes::NamedVolume;
use model::random::SeededRng;
use model::stacks::{Origin, StackChange, StackRequest, StackSettings};
use model::volumes::{MapContext, VolumeMap, VolumeRecord};

use super::*;

const STACKS: [&str; 3] = ["/shop", "/shop/prod", "/shop/production"];
/// Each client with the path that it may edit.
const CLIENTS: [(&str, &str); 3] = [("anna", "/shop"), ("prod", "/shop/prod"), ("other", "/shop/production")];
const HOSTS: [&str; 3] = ["host:a.example", "host:b.example", "host:c.example"];

impl Cluster {
    fn with_narrow_grants() -> Cluster {
        let mut cluster = Cluster::new();
        for (who, path) in &CLIENTS[1..] {
            let change = json!({"grant": {"who": who, "role": "edit", "path": path}});
            let change = serde_json::from_value(change).unwrap();
            let request = GrantsRequest { change, logins: Vec::new(), force: false, team: None };
            cluster.operate("ops", OperatorAction::Grants(request.into())).unwrap();
        }
        cluster
    }

    fn may_edit(&self, who: &str, path: &str) -> bool {
        self.state.policy.may(&caller(who).subject(), Action::EditApp, &Object::at(Path::of(path)))
    }

    fn change_stack(&mut self, who: &str, stack: &str, change: StackChange) -> Result<(), String> {
        let request = StackRequest { name: stack[1..].to_owned(), lease: "l".to_owned(), change };
        self.operate(who, OperatorAction::Stack(request.into()))
    }

    /// Deploys the service `Web_1` with a host name, after the check that Marathon makes.
    fn up(&mut self, who: &str, stack: &str, host: &str) -> Result<(), String> {
        self.change_stack(who, stack, StackChange::Acquire)?;
        let holders = self.state.claims.table.holders(&self.state.stacks, &|_| true);
        let holders = holders.get(&Path::of("/shop")).cloned().unwrap_or_default();
        if let Err(owned) =
            holders.check(&BTreeSet::from([host.parse().unwrap()]), &|path| self.may_edit(who, path))
        {
            self.change_stack(who, stack, StackChange::Release)?;
            return Err(owned.to_string());
        }
        let origin = Origin { services: ["Web_1".to_owned()].into(), ..Origin::default() };
        let settings =
            StackSettings { volumes: [format!("{stack}/data")].into(), ..StackSettings::default() };
        self.change_stack(who, stack, StackChange::Begin { origin, settings })?;
        let dns_name = format!("dns:web{}.marathon", stack.len());
        self.declare(&format!("{stack}/web-1"), &[host, &dns_name])?;
        self.change_stack(who, stack, StackChange::Finish { is_success: true, message: String::new() })
    }

    fn down(&mut self, who: &str, stack: &str) -> Result<(), String> {
        self.change_stack(who, stack, StackChange::Acquire)?;
        self.declare(&format!("{stack}/web-1"), &[])?;
        self.change_stack(who, stack, StackChange::Delete([format!("{stack}/data")].into()))
    }

    fn shared_names(&self) -> BTreeSet<String> {
        let problems =
            self.state.problems().into_iter().filter(|problem| problem.kind.as_str() == "host_name_shared");
        problems.map(|problem| format!("host:{}", problem.subject.name)).collect()
    }

    /// Whether a client can mount a stack's volume that only the stack's service has used.
    fn may_mount(&self, who: &str, directory: &str, stack: &str) -> bool {
        let record = VolumeRecord {
            path: format!("{stack}/data"),
            workloads: [format!("{stack}/web-1")].into(),
            ..VolumeRecord::default()
        };
        let volume = NamedVolume::new(&record.path[1..]).unwrap();
        let map = VolumeMap::of([record], MapContext::default());
        let workload = format!("{directory}/x");
        let Ok(path) = volume.path(&workload, model::named_volumes::home(&workload, "shop", false)) else {
            return false;
        };
        let is_owned = self.state.stacks.get(path.stack_name()).is_some_and(|stack| stack.owns(&path));
        !is_owned
            || map.beyond_reach(&workload, "shop", &[volume], &|path| self.may_edit(who, path)).is_empty()
    }
}

fn covers(grant: &str, path: &str) -> bool {
    format!("{path}/").starts_with(&format!("{grant}/"))
}

#[test]
fn a_grant_reaches_only_the_names_and_volumes_of_stacks_at_its_path() {
    let mut refusals = 0;
    for seed in 0..60 {
        let mut random = SeededRng::new(seed);
        let mut pick = |count: u64| usize::try_from(random.below(count)).unwrap();
        let mut cluster = Cluster::with_narrow_grants();
        let mut owned = BTreeSet::<(&str, &str)>::new();
        let mut running = BTreeMap::<&str, &str>::new();
        let mut with_volume = BTreeSet::new();
        for step in 0..60 {
            let ((who, grant), stack, host) = (CLIENTS[pick(3)], STACKS[pick(3)], HOSTS[pick(3)]);
            let at = format!("seed {seed}, step {step}: {who}, {stack}, {host}");
            let may_edit = covers(grant, stack);
            match pick(10) {
                0..5 => {
                    let owners: Vec<_> = owned.iter().filter(|(name, _)| *name == host).collect();
                    let is_free = owners.is_empty() || owners.iter().any(|(_, owner)| covers(grant, owner));
                    assert_eq!(cluster.up(who, stack, host).is_ok(), may_edit && is_free, "{at}");
                    refusals += usize::from(may_edit && !is_free);
                    if may_edit && is_free {
                        if let Some(before) = running.insert(stack, host) {
                            owned.remove(&(before, stack));
                        }
                        owned.insert((host, stack));
                        with_volume.insert(stack);
                    }
                }
                5..7 => {
                    assert_eq!(cluster.down(who, stack).is_ok(), may_edit, "{at}");
                    if may_edit {
                        running.remove(stack);
                        with_volume.insert(stack);
                    }
                }
                7..9 if running.iter().all(|(path, name)| *name != host || !covers(stack, path)) => {
                    let count = owned.len();
                    owned.retain(|(name, owner)| !(may_edit && *name == host && covers(stack, owner)));
                    let outcome = cluster.call(who, json!({"release": {"name": host, "path": stack}}));
                    assert_eq!(outcome.is_ok(), owned.len() < count, "{at}");
                }
                _ => {
                    cluster = cluster.fail_over(cluster.registry.clone());
                    cluster.subscribe("ops", "marathon", "marathon", "*");
                }
            }
            let is_shared = |host: &&str| owned.iter().filter(|(name, _)| name == host).count() > 1;
            let shared: BTreeSet<String> = HOSTS.into_iter().filter(is_shared).map(str::to_owned).collect();
            assert_eq!(cluster.shared_names(), shared, "{at}");
            // A volume is only for the workloads below its directory.
            let may_mount = covers(stack, grant) && (may_edit || !with_volume.contains(stack));
            assert_eq!(cluster.may_mount(who, grant, stack), may_mount, "{at}");
        }
    }
    assert!(refusals > 20, "{refusals}");
}

#[test]
fn a_stack_does_not_own_the_names_of_other_apps_below_it() {
    let mut cluster = Cluster::with_narrow_grants();
    cluster.up("anna", "/shop", HOSTS[0]).unwrap();
    cluster.declare("/shop/plain", &[HOSTS[1]]).unwrap();
    cluster.down("anna", "/shop").unwrap();
    let refusal = cluster.up("prod", "/shop/prod", HOSTS[1]).unwrap_err();
    assert!(refusal.contains("belongs to the workload /shop/plain,"), "{refusal}");
    assert!(cluster.up("prod", "/shop/prod", HOSTS[0]).unwrap_err().contains("belongs to the stack /shop,"));
}

/// A cluster in which the stack `/shop/prod` is down, and had the first host name.
fn with_stack_down() -> Cluster {
    let mut cluster = Cluster::with_narrow_grants();
    cluster.up("anna", "/shop/prod", HOSTS[0]).unwrap();
    cluster.down("anna", "/shop/prod").unwrap();
    cluster
}

#[test]
fn a_stack_that_is_down_keeps_its_names_from_other_paths_also_after_a_failover() {
    let mut cluster = with_stack_down();
    for _ in 0..2 {
        for app in ["/bank/web", "/blog/web"] {
            let refusal = cluster.declare(app, &[HOSTS[0]]).unwrap_err();
            assert!(refusal.ends_with("tepui claim release 'host:a.example'"), "{refusal}");
            assert!(!refusal.contains("/shop"), "{refusal}");
        }
        cluster.declare("/blog/web", &["host:*.example"]).unwrap_err();
        cluster.launch("web", "/bank/web", &[("HAPROXY_0_VHOST", "a.example")]).unwrap_err();
        cluster.call("ben", json!({"share": {"name": HOSTS[0], "path": "/bank"}})).unwrap_err();

        cluster = cluster.fail_over(cluster.registry.clone());
        cluster.subscribe("ops", "marathon", "marathon", "*");
    }
    cluster.up("anna", "/shop/prod", HOSTS[0]).unwrap();
}

#[test]
fn a_release_or_a_deletion_with_volumes_or_of_the_team_frees_the_names_of_a_stack() {
    let ways: [fn(&mut Cluster); 3] = [
        |cluster| cluster.call("anna", json!({"release": {"name": HOSTS[0]}})).unwrap(),
        |cluster| {
            for change in
                [StackChange::Acquire, StackChange::DropReleases, StackChange::Delete(BTreeSet::new())]
            {
                cluster.change_stack("anna", "/shop/prod", change).unwrap();
            }
        },
        |cluster| crate::logic::stacks::remove_below(&mut cluster.state, &Path::of("/shop")),
    ];
    for free in ways {
        let mut cluster = with_stack_down();
        free(&mut cluster);
        cluster.declare("/bank/web", &[HOSTS[0]]).unwrap();
    }
}

#[test]
fn a_cluster_without_teams_keeps_no_names() {
    let mut cluster = Cluster::open();
    cluster.up("ops", "/shop", HOSTS[0]).unwrap();
    cluster.down("ops", "/shop").unwrap();
    assert!(cluster.state.stacks.values().all(|stack| stack.claims.is_empty()));
}

#[test]
fn a_host_name_that_many_apps_split_is_reported_once_for_a_grant() {
    let mut cluster = Cluster::with_narrow_grants();
    for app in ["/shop/a", "/shop/b", "/shop/c", "/shop/prod/web"] {
        cluster.declare(app, &[HOSTS[0]]).unwrap();
    }
    assert_eq!(crate::logic::claims::shared_names(&cluster.state).len(), 1);
}

#[test]
fn a_name_shared_with_an_app_outside_of_stacks_stays_shared_after_a_failover() {
    let mut cluster = Cluster::with_narrow_grants();
    cluster.declare("/shop/plain", &[HOSTS[0]]).unwrap();
    cluster.up("anna", "/shop/prod", HOSTS[0]).unwrap();
    cluster = cluster.fail_over(cluster.registry.clone());
    cluster.subscribe("ops", "marathon", "marathon", "*");
    cluster.up("prod", "/shop/prod", HOSTS[0]).unwrap();
    assert_eq!(cluster.shared_names(), BTreeSet::from([HOSTS[0].to_owned()]));
    cluster.up("other", "/shop/production", HOSTS[0]).unwrap_err();
}
