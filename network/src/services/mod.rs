//! Compose services on this host: their addresses, the resolver at 127.0.0.11, and published ports.
//!
//! All of it follows from the instances that the master sends. They are recorded, so a restarted agent writes the same
//! rules without a master. Rules and resolver keep working while the agent is down.

mod directory;
mod docker_names;
mod member;
mod port_table;
mod published;
mod queries;
pub(crate) mod resolver;
mod separated;

use std::collections::BTreeMap;
use std::os::fd::BorrowedFd;
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::Instant;

use locking::lock;
use model::problems::{Problem, ProblemKind, Subject};
use model::services::PortReport;
use model::{ContainerId, error_chain};
use prost::Message as _;
use runtime::NetworkNamespace;
use tokio::sync::Notify;
use wire::link;

use crate::bridge::namespace_of;
use crate::config::Config;
use crate::error::{Context as _, Error};
use crate::manager::Networks;
use crate::records::RecordDir;
use directory::Directory;
pub(crate) use member::Member;
use member::OpenMember;
pub use member::has_resolver;
use published::Publisher;
use resolver::{Command, Resolver};
pub(crate) use separated::{Membership, separation_problem};

/// The file with the instances, in the runtime directory.
const INSTANCES: &str = "service_instances";

pub(crate) struct Services {
    /// Messages of the master that are not applied yet.
    messages: Mutex<Vec<link::Services>>,
    /// Notified when there are messages, or something may have to be restored.
    pub changes: Notify,
    runtime_dir: PathBuf,
    state: Mutex<State>,
    /// None after the shutdown. It has its own lock, so that no container waits for the host's rules.
    publisher: Mutex<Option<Publisher>>,
}

#[derive(Default)]
struct State {
    /// None until a master has sent instances.
    directory: Option<Directory>,
    is_unsaved: bool,
    members: BTreeMap<ContainerId, OpenMember>,
    /// Whether `members` has the containers of an earlier agent process. Until then, its resolver must keep serving them.
    is_recovered: bool,
    resolver: Option<Resolver>,
}

/// Sends a command. A resolver that doesn't take it is killed, and the next one gets everything.
fn tell(resolver: &mut Option<Resolver>, command: &Command, descriptors: &[BorrowedFd<'_>]) {
    resolver
        .take_if(|process| process.send(command, descriptors).is_err())
        .into_iter()
        .for_each(Resolver::kill);
}

/// Hands a container's settings, namespace and DNS sockets to the resolver process, if one runs.
fn introduce(resolver: &mut Option<Resolver>, container: &ContainerId, open: &OpenMember) {
    tell(resolver, &Command::Add(container.to_string(), open.member.clone()), &open.descriptors());
}

impl Services {
    pub(crate) fn new(config: &Config) -> Services {
        let directory = resolver::load(&config.runtime_dir.join(INSTANCES));
        Services {
            messages: Mutex::default(),
            changes: Notify::new(),
            runtime_dir: config.runtime_dir.clone(),
            state: Mutex::new(State { directory, ..State::default() }),
            publisher: Mutex::new(Some(Publisher::new(config))),
        }
    }

    /// Applies a message of the master soon.
    pub(crate) fn receive(&self, message: link::Services) {
        lock(&self.messages).push(message);
        self.changes.notify_one();
    }

    /// Takes over the containers and ports of an earlier agent process. Blocks.
    pub(crate) fn recover(&self, networks: &Networks) {
        let connections = networks.connections.all().clone();
        let mut recovered = Vec::new();
        for (container, connection) in connections {
            let Some(member) = connection.service else { continue };
            match namespace_of(&networks.runtime, &container)
                .and_then(|inside| OpenMember::open(member, &inside))
            {
                Ok(open) => recovered.push((container, open)),
                Err(error) => tracing::debug!(%container, "can't open its network: {error}"),
            }
        }
        // Add all members under one lock, since the first member starts the resolver that replaces the earlier one.
        let mut state = lock(&self.state);
        for (container, open) in recovered {
            introduce(&mut state.resolver, &container, &open);
            state.members.insert(container, open);
        }
        state.is_recovered = true;
        drop(state);
        self.maintain(networks);
    }

    /// Gives a container the service addresses and the resolver. Returns false if the master has none. Blocks.
    pub(crate) fn add(
        &self,
        networks: &Networks,
        container: &ContainerId,
        mut member: Member,
        namespace: &NetworkNamespace,
    ) -> Result<bool, Error> {
        let mut open = OpenMember::open(member.clone(), namespace).context("can't listen at 127.0.0.11")?;
        let mut state = lock(&self.state);
        self.update_directory(&mut state)?;
        let Some(directory) = &state.directory else { return Ok(false) };

        open.write(directory).map_err(Error::of_nftables)?;
        if let Some(separation) = &mut member.separation {
            *separation = separated::extended(separation, &member.stack, directory);
            if separation.needs_rules() {
                networks.overlay.separate(container, separation)?;
            }
        }

        open.member = member.clone();
        if let Some(mut connection) = networks.connections.get(container) {
            connection.service = Some(member);
            networks.connections.save(container, &connection)?;
        }

        introduce(&mut state.resolver, container, &open);
        state.members.insert(container.clone(), open);
        self.maintain_resolver(networks, &mut state).map(|()| true)
    }

    /// Removes a container. Returns its sockets, so that the caller chooses when to drop them: closing them waits for an RCU
    /// grace period if its rules have just changed. Blocks.
    pub(crate) fn remove(&self, container: &ContainerId) -> impl Sized + use<> {
        let removed = lock(&self.state).members.remove(container);
        if removed.is_some() {
            tell(&mut lock(&self.state).resolver, &Command::Remove(container.to_string()), &[]);
        }
        removed
    }

    /// Applies the master's messages, and restores what is missing. Returns when it is due again. Blocks.
    pub(crate) fn maintain(&self, networks: &Networks) -> Option<Instant> {
        let mut publisher = lock(&self.publisher);
        let publisher = publisher.as_mut()?;
        let mut state = lock(&self.state);

        // Every step runs even after a failure; `outcome` keeps the first error.
        let mut outcome = self.update_directory(&mut state).and(self.maintain_resolver(networks, &mut state));
        if let State { directory: Some(directory), members, .. } = &mut *state {
            for (container, open) in members {
                outcome = outcome.and(separated::update(networks, container, &mut open.member, directory));
            }
        }

        let mut problems = separated::problems(networks, &state);
        let containers: Vec<ContainerId> = state.members.keys().cloned().collect();
        let with_ports = state.directory.as_ref().map(Directory::with_ports).unwrap_or_default();
        drop(state);
        outcome = outcome.and(publisher.maintain(networks, &with_ports).map(|found| problems.extend(found)));

        let mut stale = Vec::new();
        for container in containers {
            let State { directory: Some(directory), members, .. } = &mut *lock(&self.state) else { break };
            if let Some(open) = members.get_mut(&container) {
                outcome = outcome
                    .and(open.write(directory).map(|found| stale.extend(found)).map_err(Error::of_nftables));
            }
        }
        for connections in stale {
            outcome =
                outcome.and(connections.forget().map_err(Error::of("drop connections to former instances")));
        }

        problems.extend(outcome.err().map(|error| {
            let cause = format!("service addresses or published ports are outdated: {}", error_chain(&error));
            Problem::critical(
                ProblemKind::ServiceRouting,
                Subject::this_host(),
                cause,
                "remove the cause; the agent keeps trying",
            )
        }));
        serving::problems::set(&format!("services of {}", self.runtime_dir.display()), problems);
        lock(&self.state).directory.as_ref()?.next_expiry()
    }

    /// Applies the queued messages and due expiries. After a change, saves the instances and lets the resolver reload them.
    fn update_directory(&self, state: &mut State) -> Result<(), Error> {
        let now = Instant::now();
        let messages = std::mem::take(&mut *lock(&self.messages));
        for message in messages {
            state.directory.get_or_insert_default().apply(message, now);
            state.is_unsaved = true;
        }
        let Some(directory) = &mut state.directory else { return Ok(()) };
        if directory.next_expiry().is_some_and(|due| due <= now) {
            directory.expire(now);
            state.is_unsaved = true;
        }
        if state.is_unsaved {
            let records = RecordDir::new(self.runtime_dir.clone());
            match directory.snapshot().encode_to_vec().as_slice() {
                [] => records.remove(INSTANCES)?,
                content => records.write(INSTANCES, content)?,
            }
            state.is_unsaved = false;
            tell(&mut state.resolver, &Command::Reload, &[]);
        }
        Ok(())
    }

    /// Keeps a resolver running as long as there are members.
    fn maintain_resolver(&self, networks: &Networks, state: &mut State) -> Result<(), Error> {
        let State { members, resolver: process, is_recovered, .. } = state;
        let log = self.runtime_dir.join(resolver::LOG);
        process
            .take_if(|resolver| members.is_empty() || !resolver.is_running())
            .into_iter()
            .for_each(Resolver::kill);
        if members.is_empty() {
            if *is_recovered {
                // This stops the resolver of an earlier agent process, if there is one.
                let _ = std::fs::remove_file(log);
            }
        } else if process.is_none() {
            let gateway = *networks.bridge.gateway().borrow();
            let started = Resolver::start(&networks.runtime, &log, self.runtime_dir.join(INSTANCES), gateway);
            *process = Some(started.context("can't start the resolver")?);
            members.iter().for_each(|(container, open)| introduce(process, container, open));
        }
        Ok(())
    }

    /// Tries whether ports can be published. Blocks.
    pub(crate) fn check_ports(&self, networks: &Networks, list: &str) -> Result<PortReport, Error> {
        if list.is_empty() {
            return Ok(PortReport::default());
        }

        // A service that has just stopped must not count.
        self.maintain(networks);
        let _publisher = lock(&self.publisher);
        let directory = lock(&self.state).directory.as_ref().map(Directory::with_ports).unwrap_or_default();
        published::check(&networks.config, &directory, list)
    }

    /// Removes everything from the host unless tasks keep running, because the agent exits. Blocks.
    pub(crate) fn shut_down(&self, networks: &Networks, has_tasks: bool) {
        let publisher = lock(&self.publisher).take();
        let mut outcome = self.maintain_resolver(networks, &mut lock(&self.state));
        if let Some(mut publisher) = publisher
            && !has_tasks
        {
            outcome = outcome
                .and(publisher.withdraw(networks))
                .and(RecordDir::new(self.runtime_dir.clone()).remove(INSTANCES));
        }
        if let Err(error) = outcome {
            tracing::warn!("can't remove published ports from this host: {}", error_chain(&error));
        }
    }
}
