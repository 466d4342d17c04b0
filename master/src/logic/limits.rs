//! The master's limits that are nearly reached. [`Usage`] has the rule, and each table's module its limit.

use std::collections::BTreeMap;

use model::limits::Usage;
use model::named_volumes::MAX_VOLUMES_PER_AGENT;
use model::problems::{Problem, Subject};
use security::access::Path;

use super::networks::MAX_NETWORKS;
use super::operations::MAX_CHECKPOINTED;
use super::state::State;
use super::tables::Agent;
use super::team_disk::limit_of;
use super::team_limits::{MAX_FRAMEWORKS, MAX_RESERVATIONS};

/// A network with fewer addresses is made for a fixed set of containers, and a few blocks fill it.
const MIN_REPORTED_RANGE: u32 = 64;

pub(super) fn problems(state: &State) -> Vec<Problem> {
    let mut problems = [
        super::secrets::limit_problems(state),
        super::stacks::limit_problems(&state.stacks),
        super::releases::limit_problems(state),
        super::volumes::limit_problems(state),
        state.claims.table.limit_problems(),
        network_problems(state),
        disk_quota_problems(state),
        framework_problems(state),
    ]
    .concat();
    problems.extend(super::roles::limit_problem(state));
    for agent in state.agents.values() {
        problems.extend(agent_problems(state, agent));
    }
    problems
}

/// Warns if the number of overlay networks, the addresses of one, or the VIPs are nearly used up.
fn network_problems(state: &State) -> Vec<Problem> {
    let networks = &state.networks.table;
    let remedy = "delete unused ones with `tepui network delete` or `tepui compose down`";
    let usage = Usage::count("overlay networks", networks.len(), MAX_NETWORKS);
    let mut problems = Vec::from_iter(usage.problem(Subject::cluster(), remedy));
    for (name, network) in networks.iter().filter(|(_, network)| network.range.size() >= MIN_REPORTED_RANGE) {
        let blocks = network.agents.values().flat_map(|member| &member.blocks);
        let assigned: usize = blocks.map(|block| block.size() as usize).sum();
        let usage = Usage::count("addresses in agents' blocks", assigned, network.range.size() as usize);
        let remedy = "move its workloads to a larger network, or remove lost agents";
        problems.extend(usage.problem(Subject::new("network", name), remedy));
    }
    if let Some(range) = state.settings.virtual_addresses {
        let used = state.vips.addresses.values().filter(|vip| match vip.address {
            core::net::IpAddr::V4(address) => range.contains(address),
            core::net::IpAddr::V6(_) => false,
        });
        let size = range.last().to_bits().saturating_sub(range.first().to_bits()) as usize + 1;
        let usage = Usage::count("VIPs", used.count(), size);
        problems.extend(usage.problem(Subject::cluster(), "give the masters a larger --virtual_addresses"));
    }
    problems
}

/// Teams near their disk quota. Only volumes count, because the sandboxes of finished tasks are removed automatically.
fn disk_quota_problems(state: &State) -> Vec<Problem> {
    let mut by_team = BTreeMap::<&str, u64>::new();
    for volume in state.volumes.map.all().filter(|volume| !volume.is_lost()) {
        let bytes = by_team.entry(team_of_volume(&volume.path)).or_default();
        *bytes = bytes.saturating_add(volume.bytes.unwrap_or(0));
    }
    let problems = by_team.into_iter().filter_map(|(team, used)| {
        let remedy =
            format!("delete data, or raise the disk quota with `tepui team update {team} --quota=disk:SIZE`");
        let path = Path::of(team);
        // Skips top-level paths that are not teams.
        state.policy.grants.team_id(&path)?;
        Usage::bytes("named volumes", used, limit_of(&state.roles.stored, team)?).problem_at(path, remedy)
    });
    problems.collect()
}

/// The top-level directory of a volume; empty for one such as `/data`.
fn team_of_volume(path: &str) -> &str {
    path.trim_start_matches('/').split_once('/').map_or("", |(team, _)| team)
}

fn framework_problems(state: &State) -> Vec<Problem> {
    // `is_team_framework` is too slow to call for every framework, so it runs only for teams that may be near the limit.
    let mut by_team = BTreeMap::<Path, Vec<_>>::new();
    for framework in state.frameworks.values() {
        for path in framework.paths() {
            by_team.entry(path.top_level()).or_default().push(framework);
        }
    }
    let problems = by_team.into_iter().filter_map(|(team, mut frameworks)| {
        let remedy = "stop detached tasks, or tear down some of those that `tepui frameworks` lists";
        let problem = |count| Usage::count("frameworks", count, MAX_FRAMEWORKS).problem_at(&team, remedy);
        // Skips the team if even the unfiltered count is no problem.
        problem(frameworks.len())?;
        frameworks.retain(|framework| state.is_team_framework(framework));
        problem(frameworks.len())
    });
    problems.collect()
}

/// Warns if one agent nearly has the maximum number of named volumes, or of reservations, per team or in total.
fn agent_problems(state: &State, agent: &Agent) -> Vec<Problem> {
    let host = &agent.facts.info.hostname;
    let mut problems = Vec::new();

    let mut volumes = BTreeMap::<&str, usize>::new();
    for path in state.volume_work.paths_on(&agent.facts.id).into_iter().flatten() {
        *volumes.entry(team_of_volume(path)).or_default() += 1;
    }
    for (team, count) in volumes {
        let usage = Usage::count("named volumes on one agent", count, MAX_VOLUMES_PER_AGENT);
        problems.extend(usage.problem_at(Path::of(team), "delete some with `tepui volume delete`"));
    }

    let mut reservations = BTreeMap::<Path, usize>::new();
    for resource in agent.total.iter().filter(|resource| resource.is_checkpointed()) {
        *reservations.entry(Path::of(resource.reserved_for().as_str()).top_level()).or_default() += 1;
    }
    let objects = "reservations and persistent volumes on one agent";
    let remedy = "release some with `tepui reservation release`";
    let total = Usage::count(objects, reservations.values().sum(), MAX_CHECKPOINTED);
    problems.extend(total.problem(Subject::cluster(), remedy));
    for (team, count) in reservations {
        if state.policy.grants.team_id(&team).is_some() {
            problems.extend(Usage::count(objects, count, MAX_RESERVATIONS).problem_at(team, remedy));
        }
    }

    problems.into_iter().map(|problem| problem.seen_on(host)).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::networks::Subnet;
    use model::stacks::{StackRecord, StackSettings};
    use model::volumes::VolumeRecord;
    use model::volumes::backups::ShareLimit;
    use model::volumes::transfers::VolumeRef;
    use model::{Moment, Timestamp};
    use security::SecretsKeys;
    use serde_json::json;

    use super::*;
    use crate::logic::networks::{Network, NetworkMember};
    use crate::logic::{BackupEntry, RoleConfig, RoleQuota, StoredSecret, fixture};

    /// A master with the team `shop`.
    fn state() -> State {
        let mut state = State::new(fixture::settings(), 1, Moment::ZERO);
        let grants = json!([{"who": "team:shop", "role": "edit", "path": "/shop"}]);
        let record = json!({"version": 1, "grants": grants, "team_records": {"shop": {"id": "shop.1"}}});
        state.policy.grants = Arc::new(serde_json::from_value(record).unwrap());
        state
    }

    fn warnings(state: &State) -> Vec<String> {
        let problems = state.problems().into_iter().filter(|problem| problem.kind.as_str() == "limit_near");
        problems.map(|problem| format!("{}: {}", problem.subject, problem.cause)).collect()
    }

    #[test]
    fn secrets_are_reported_where_a_team_is_limited_and_old_copies_of_files_do_not_count() {
        let mut state = state();
        let sealed = SecretsKeys::parse(&"a".repeat(32)).unwrap().seal("", b"x").unwrap();
        let secret = Arc::new(StoredSecret {
            sealed,
            changed: Timestamp::ZERO,
            changed_by: String::new(),
            revision: String::new(),
        });
        for number in 0..399 {
            assert_eq!(warnings(&state), [""; 0]);
            for prefix in ["/shop/", "/ops/", "/shop/stack-config-"] {
                let path = format!("{prefix}{number:016}").parse().unwrap();
                Arc::make_mut(&mut state.secrets.table).insert(path, secret.clone());
            }
        }
        assert_eq!(warnings(&state), ["path /shop: the number of secrets is 400, and the limit is 500"]);
    }

    #[test]
    fn records_of_deleted_stacks_count_only_if_they_cannot_make_room() {
        let mut state = state();
        let settings = StackSettings { volumes: ["data".to_owned()].into(), ..StackSettings::default() };
        for number in 0..900 {
            let name = format!("shop/{number}");
            let settings = if number < 800 { settings.clone() } else { StackSettings::default() };
            state.stacks.insert(name.clone(), StackRecord { name, settings, ..StackRecord::default() });
        }
        assert_eq!(warnings(&state), ["path /shop: the number of stacks is 800, and the limit is 1000"]);
    }

    #[test]
    fn a_network_is_reported_when_few_blocks_are_left_unless_it_is_tiny() {
        let mut state = state();
        for (name, range, block) in [
            ("full", "10.0.0.1-10.0.0.100", "10.0.0.21-10.0.0.100"),
            ("roomy", "10.0.0.1-10.0.0.100", "10.0.0.29-10.0.0.100"),
            ("tiny", "10.0.0.2-10.0.0.9", "10.0.0.2-10.0.0.9"),
        ] {
            let member =
                NetworkMember { blocks: [block.parse().unwrap()].into(), ..NetworkMember::default() };
            let network = Network {
                vni: 1,
                subnet: Subnet::around([10, 0, 0, 0].into(), 24),
                gateway: [10, 0, 0, 254].into(),
                range: range.parse().unwrap(),
                labels: BTreeMap::new(),
                agents: [("a".into(), member)].into(),
            };
            Arc::make_mut(&mut state.networks.table).insert(name.to_owned(), Arc::new(network));
        }
        let expected = "network full: the number of addresses in agents' blocks is 80, and the limit is 100";
        assert_eq!(warnings(&state), [expected]);
    }

    #[test]
    fn volumes_and_backups_are_reported_before_they_fill_the_disk_quota() {
        let mut state = state();
        let quota = RoleQuota { limits: [("disk".to_owned(), 10.0)].into(), ..RoleQuota::default() };
        let config = RoleConfig { quota: Some(quota), ..RoleConfig::default() };
        state.roles.stored.insert(model::Role::new("shop").unwrap(), config);
        for path in ["/shop/a", "/shop/web/b", "/shop"] {
            let volume =
                VolumeRecord { path: path.to_owned(), bytes: Some(4 << 20), ..VolumeRecord::default() };
            state.volumes.map.set(path.to_owned(), vec![volume]);
        }
        let volume = VolumeRef { role: "shop".to_owned(), name: String::new() };
        let share = BackupEntry::Share { team: "shop".to_owned(), limit: ShareLimit::DiskQuota };
        for entry in [share, BackupEntry::Usage { volume, bytes: 9 << 20 }] {
            state.volumes.backups.insert(entry.key(), entry);
        }
        let expected = [
            "path /shop: backups take 90% of their limit of 10MB",
            "path /shop: named volumes take 80% of their limit of 10MB",
        ];
        assert_eq!(warnings(&state), expected);
    }
}
