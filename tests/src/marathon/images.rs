//! Gives apps images in some simulations. Marathon's orders reach the real logic of the master; the agents' pulls take
//! a random time, and fail at times.

use ::marathon::logic::spec::{ContainerType, Docker, Image};
use ::marathon::logic::{CheckEvent, Event, PullOrder, Spec};
use master::logic::{LinkId, PullKey};
use model::AgentId;
use model::image_pull::{PullResponse, unpinned};
use security::access::Path;
use wire::link::ImageStatus;

use super::mutations::Mutation;
use super::{MarathonEvent, Simulation};
use crate::framework::simulation::Simulation as _;

/// The image that no registry has.
pub(super) const MISSPELT: &str = "web:typo";

/// A pull on an agent.
#[derive(Clone, Debug)]
pub struct Pull {
    /// The master that waits for the result, and its link to the agent.
    master: u64,
    link: LinkId,
    agent: AgentId,
    id: u64,
    image: String,
}

/// The image of an app, or of all containers of a pod, with its digest.
pub(super) fn image_of(spec: &Spec) -> Option<String> {
    let name = spec.images().next()?;
    Some(spec.pins.images.get(name).map_or_else(|| name.to_owned(), |image| image.pin(name)))
}

pub(super) fn is_misspelt(spec: &Spec) -> bool {
    spec.images().next() == Some(MISSPELT)
}

pub(super) fn set_image(spec: &mut Spec, name: &str) {
    if let Some(pod) = &mut spec.pod {
        let image = Image { id: name.to_owned(), ..Image::default() };
        return pod.containers.iter_mut().for_each(|container| container.image = Some(image.clone()));
    }
    let container = spec.container.get_or_insert_default();
    container.r#type = ContainerType::Mesos;
    container.docker = Some(Docker { image: name.to_owned(), ..Docker::default() });
}

impl Simulation {
    /// Gives a definition a new image, or the misspelt one.
    pub(super) fn add_image(&mut self, mut spec: Spec) -> Spec {
        if self.has_images {
            let name =
                if self.percent(25) { MISSPELT.to_owned() } else { format!("web:{}", self.below(1000)) };
            set_image(&mut spec, &name);
        }
        spec
    }

    /// Sends the leader's orders to the leading master.
    pub(super) fn poll_pulls(&mut self) {
        self.schedule(1_000, MarathonEvent::PollPulls);
        let leader = self.store.epoch;
        let Some(process) = self.processes.get(&leader) else { return };
        let view = process.state.view();
        self.report_digests(&view);
        if self.withholds_pull_orders() {
            return;
        }
        for order in view.pull_orders(crate::clocks::steady(self.world.now)) {
            // A response may be lost, with the results that the master reports only once.
            let is_lost = self.is_chaotic() && self.percent(5);
            if let Some(response) = self.send_order(&order)
                && !is_lost
            {
                self.deliver(leader, Event::Check(CheckEvent::Pull(order.into(), response)));
            }
        }
    }

    fn send_order(&mut self, order: &PullOrder) -> Option<PullResponse> {
        let master = self.world.leading()?;
        let path = Path::of(order.app.as_str());
        let key = PullKey { image: order.image.name.clone(), force: false, secret: None, path };
        let is_supported = self.mutation != Some(Mutation::SkippedPulls);

        let mut response = PullResponse::default();
        for agent in &order.agents {
            let state = &mut self.world.masters.get_mut(&master)?.state;
            let outcome = state
                .pull_image(self.world.now, &key, std::slice::from_ref(agent), &|_| is_supported)
                .ok()?;
            for (link, message) in outcome.messages {
                let pull = Pull { master, link, agent: agent.clone(), id: message.id, image: message.image };
                self.schedule_within(40_000, MarathonEvent::PullEnds(pull.into()));
            }
            response.agents.extend(outcome.agents);
        }
        Some(response)
    }

    pub(super) fn pull_ends(&mut self, pull: Pull) {
        let is_available = pull.image != MISSPELT && !self.drains.refused.contains(&pull.agent);
        let present = is_available && !(self.is_chaotic() && self.percent(20));
        if present {
            self.drains.pulled.insert((pull.agent, unpinned(&pull.image).to_owned()));
            self.pulled.insert(pull.image);
        }
        let failure = (!present).then(|| "the registry refuses".to_owned());
        let status = ImageStatus { id: pull.id, present, failure, ..ImageStatus::default() };
        let event = master::logic::Event::ImageStatus { link: pull.link, status: status.into() };
        self.world.pass_to_master(pull.master, event);
    }
}
