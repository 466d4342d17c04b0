//! Tells the containers of services whom they are [separated](crate::separation) from, as the instances say.

use std::collections::BTreeSet;
use std::time::Duration;

use locking::lock;
use model::ContainerId;
use model::problems::{Problem, ProblemKind, Subject};
use model::services::stack_of;
use model::stack_networks::{NETWORKS_LABEL, StackNetworks};
use runtime::wait_until;

use super::directory::Directory;
use super::{Member, Services, State};
use crate::error::Error;
use crate::manager::Networks;
use crate::request::Request;
use crate::separation::Separation;
use crate::separation::table::is_supported;

/// Timeout for the master's message with a new instance. It follows the launch at once.
const INSTANCE_TIMEOUT: Duration = Duration::from_secs(10);
const KERNEL_LACKS_SUPPORT: &str = "its kernel lacks nftables' bridge family (CONFIG_NF_TABLES_BRIDGE)";

/// The Compose networks of a container that is starting.
pub(crate) struct Membership {
    stack: String,
    networks: StackNetworks,
}

impl Membership {
    /// None unless the container is a service's and has the label. As for the master, it must be below its stack's path.
    pub(crate) fn of(request: &Request<'_>) -> Result<Option<Membership>, Error> {
        let Some(stack) = stack_of(request.labels, request.info) else { return Ok(None) };
        if !request.path.as_str().starts_with(&format!("/{stack}/")) {
            return Ok(None);
        }
        let networks = StackNetworks::of_task(request.labels)
            .map_err(|why| Error::Invalid(format!("The label {NETWORKS_LABEL} is invalid: {why}")))?;
        Ok(networks.map(|networks| Membership { stack: stack.to_owned(), networks }))
    }
}

impl Services {
    /// Waits until the master has listed an instance with these networks, and so all that it launched earlier. Blocks.
    pub(crate) fn wait_for_peers(&self, membership: Membership) -> Result<Separation, Error> {
        let Membership { stack, networks: joined } = membership;
        let separation = Separation::new(&stack, joined);

        let check = || {
            let mut state = lock(&self.state);
            if let Err(error) = self.update_directory(&mut state) {
                return Some(Err(error));
            }

            let mut listed = state.directory.as_ref()?.networks_in(&stack);
            listed.any(|listed| listed == separation.networks).then_some(Ok(()))
        };

        let why = "the master hasn't sent the networks of the stack's other services";
        wait_until(INSTANCE_TIMEOUT, check).ok_or_else(|| Error::Unavailable(why.to_owned()))??;
        Ok(separation)
    }
}

/// Why this agent can't separate services, if it can't. Blocks.
pub(crate) fn separation_problem() -> Option<&'static str> {
    (!is_supported()).then_some(KERNEL_LACKS_SUPPORT)
}

/// A copy of a container's separation that also covers the instances in the directory.
pub(super) fn extended(separation: &Separation, stack: &str, directory: &Directory) -> Separation {
    let mut extended = separation.clone();
    directory.networks_in(stack).for_each(|other| extended.learn(stack, &other));
    extended
}

/// Writes and records the rules of a running container, if its stack has new networks. Blocks.
pub(super) fn update(
    networks: &Networks,
    container: &ContainerId,
    member: &mut Member,
    directory: &Directory,
) -> Result<(), Error> {
    let Some(current) = &member.separation else { return Ok(()) };
    let wanted = extended(current, &member.stack, directory);
    if wanted == *current {
        return Ok(());
    }
    networks.overlay.separate(container, &wanted)?;
    // `member` changes last, so that the next call tries again after an error.
    let updated = Member { separation: Some(wanted), ..member.clone() };
    if let Some(mut connection) = networks.connections.get(container) {
        connection.service = Some(updated.clone());
        networks.connections.save(container, &connection)?;
    }
    *member = updated;
    Ok(())
}

/// The stacks with containers on this host that should be separated, but are not.
pub(super) fn problems(networks: &Networks, state: &State) -> Vec<Problem> {
    let Some(directory) = &state.directory else { return Vec::new() };

    let mut without_rules = BTreeSet::new();
    let mut without_tag = BTreeSet::new();
    for (container, open) in &state.members {
        let Member { stack, separation, .. } = &open.member;
        match separation {
            Some(separation) if separation.needs_rules() && !is_supported() => {
                _ = without_rules.insert(stack);
            }
            None if lacks_tag(networks, container, stack, directory) => _ = without_tag.insert(stack),
            _ => {}
        }
    }

    let problem = |stack: &String, why: &str, remedy: &str| {
        let cause = format!("the networks of the stack {stack} don't separate its containers here: {why}");
        Problem::warning(ProblemKind::SeparationMissing, Subject::this_host(), cause, remedy)
            .owned_by(format!("/{stack}"))
    };
    let mut problems = Vec::new();
    for stack in without_rules {
        problems.push(problem(stack, KERNEL_LACKS_SUPPORT, "use a kernel that has it"));
    }
    for stack in without_tag {
        let why = "an earlier version of the agent started them";
        problems.push(problem(stack, why, &format!("run `tepui compose -p {stack} restart`")));
    }
    problems
}

/// Whether a container without a separation belongs to a task whose label calls for rules.
fn lacks_tag(networks: &Networks, container: &ContainerId, stack: &str, directory: &Directory) -> bool {
    if directory.networks_in(stack).next().is_none() {
        return false;
    }
    let interfaces = networks.connections.get(container).unwrap_or_default().interfaces;
    let mut labelled = interfaces
        .iter()
        .filter_map(|interface| directory.networks_at(&interface.network, interface.ipv4()?));
    labelled.any(|joined| extended(&Separation::new(stack, joined), stack, directory).needs_rules())
}
