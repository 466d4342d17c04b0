//! Tests pulls on agents with the master's state.

use std::time::Duration;

use model::image_pull::{MAX_PULLS, PullState};
use model::{AgentId, Moment};
use security::access::Path;
use wire::link::ImageStatus;

use super::{PullError, PullKey, PullOutcome};
use crate::logic::{Effect, Event, LinkId, State, fixture};

/// The link of the agent that doesn't pull ahead.
const UNSUPPORTED: LinkId = LinkId(3);

/// A master with three agents on the links 1 to 3.
struct Cluster {
    state: State,
    now: Moment,
    agents: Vec<AgentId>,
}

impl Cluster {
    fn new() -> Cluster {
        let now = Moment::ZERO;
        let mut cluster = Cluster { state: State::new(fixture::settings(), 1, now), now, agents: Vec::new() };
        cluster.step(Event::Elected(Box::default()));
        for number in 1..=3 {
            let registration = Box::new(fixture::registration(number));
            cluster.step(Event::AgentRegisters { link: LinkId(number), registration });
            cluster.agents.push(cluster.state.agents.on_link(LinkId(number)).unwrap().clone());
        }
        cluster
    }

    fn step(&mut self, event: Event) {
        let mut effects = Vec::new();
        self.state.step(self.now, event, &mut effects);
        for effect in effects {
            if let Effect::Persist { write_id, .. } = effect {
                self.step(Event::Persisted { write_id, done: true });
            }
        }
    }

    fn pull(&mut self, key: &PullKey) -> Result<PullOutcome, PullError> {
        self.state.pull_image(self.now.instant, key, &self.agents, &|link| link != UNSUPPORTED)
    }

    fn report(&mut self, link: u64, status: ImageStatus) {
        self.step(Event::ImageStatus { link: LinkId(link), status: status.into() });
    }
}

fn key(path: &str) -> PullKey {
    PullKey { image: "shop/web:v2".to_owned(), force: false, secret: None, path: Path::of(path) }
}

fn states(outcome: &PullOutcome) -> Vec<PullState> {
    outcome.agents.iter().map(|pull| pull.state).collect()
}

#[test]
fn a_pull_starts_once_and_its_result_is_reported_once() {
    let mut cluster = Cluster::new();
    let first = cluster.pull(&key("/shop")).unwrap();
    assert_eq!(states(&first), [PullState::Pulling, PullState::Pulling, PullState::Unsupported]);
    let [(LinkId(1), message), (LinkId(2), _)] = &first.messages[..] else { panic!("{first:?}") };
    let status = ImageStatus { id: message.id, done: 41, total: 100, ..ImageStatus::default() };
    cluster.report(1, status.clone());
    let second = cluster.pull(&key("/shop")).unwrap();
    assert_eq!((second.agents[0].percent(), second.messages.len()), (41, 0));
    cluster.report(1, ImageStatus { present: true, ..status.clone() });
    cluster.report(2, ImageStatus { failure: Some("no space".to_owned()), ..status });
    // The result for one path says nothing about the credentials and policy of another.
    assert_eq!(cluster.pull(&key("/blog")).unwrap().messages.len(), 2);
    let third = cluster.pull(&key("/shop")).unwrap();
    assert_eq!(states(&third)[..2], [PullState::Present, PullState::Failed]);
    assert_eq!(third.agents[1].message, "no space");
    assert_eq!(cluster.pull(&key("/shop")).unwrap().messages.len(), 2);
}

#[test]
fn silent_disconnected_and_unknown_agents_are_unreachable() {
    let mut cluster = Cluster::new();
    cluster.step(Event::LinkSilence { link: LinkId(1), since: Some(cluster.now.wall) });
    cluster.step(Event::LinkLost { link: LinkId(2) });
    cluster.agents[2] = AgentId::from("typo");
    let outcome = cluster.pull(&key("/shop")).unwrap();
    assert_eq!(states(&outcome), [PullState::Unreachable; 3]);
    for (pull, words) in outcome.agents.iter().zip(["no answer", "no connection", "no such agent"]) {
        assert!(pull.message.starts_with(words), "{pull:?}");
    }
}

#[test]
fn the_secret_of_another_team_is_refused() {
    let foreign = PullKey { secret: Some("/bank/registry".to_owned()), ..key("/shop") };
    let error = Cluster::new().pull(&foreign).unwrap_err().to_string();
    assert!(error.contains("is for /bank and all below it, not for /shop"), "{error}");
}

#[test]
fn pulls_are_limited_per_team_until_abandoned_ones_expire() {
    let mut cluster = Cluster::new();
    for number in 0..MAX_PULLS {
        cluster.pull(&key(&format!("/shop/{number}"))).unwrap();
    }
    assert_eq!(cluster.pull(&key("/shop")).unwrap_err(), PullError::TooMany(Path::of("/shop")));
    cluster.pull(&key("/blog")).unwrap();
    cluster.now = cluster.now.after(Duration::from_secs(31));
    cluster.pull(&key("/shop")).unwrap();
}
