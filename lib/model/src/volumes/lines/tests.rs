//! Random histories of clusters that share a target, checked against a record of what really happened in which order.

use std::collections::BTreeSet;

use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::volumes::VolumeRecord;
use crate::volumes::backups::Schedule;
use crate::volumes::transfers::{Backup, BackupCompleteness, Member, SCHEDULED_JOB, VolumeRef};

const REPOSITORY: &str = "path-shop";
const HOUR_MS: u64 = 3_600_000;
const VOLUMES: usize = 2;

fn volume(index: usize) -> VolumeRef {
    VolumeRef { role: "shop".to_owned(), name: format!("/shop/v {index},") }
}

/// A snapshot as restic lists it.
fn entry(id: &str, snapshot: &Snapshot) -> Value {
    let flag = snapshot.tag_flag();
    json!({"id": id, "hostname": VOLUME_HOST, "tags": Vec::from_iter(flag["--tag=".len()..].split(','))})
}

/// What a backup really is. Later ones have higher numbers.
struct Fact {
    volume: usize,
    set: usize,
    is_complete: bool,
    is_scheduled: bool,
}

#[derive(Clone)]
struct Cluster {
    line: Line,
    records: [VolumeRecord; VOLUMES],
    /// The numbers of its own backups, and of those that its ancestors had when it was restored.
    history: BTreeSet<usize>,
    is_rehearsal: bool,
    clock_error_ms: i64,
    /// Its records when it last saved its state.
    saved_records: [VolumeRecord; VOLUMES],
}

#[derive(Clone, Debug)]
enum Event {
    /// The upload stops after `uploads` volumes, and begins with the volume `first`.
    BackUp {
        uploads: usize,
        first: usize,
        is_scheduled: bool,
    },
    Move,
    SaveState,
    Restore {
        is_rehearsal: bool,
    },
    SetClock {
        hours: i64,
    },
    /// An admin purges all backups of one volume that the cluster sees, unless the repository would lose its last order.
    /// That is a known limit: see the module `lines`.
    Purge {
        volume: usize,
    },
}

struct World {
    entries: Vec<Value>,
    facts: Vec<Fact>,
    clusters: Vec<Cluster>,
    now_ms: u64,
    last_id: usize,
    keep: [u32; VOLUMES],
}

impl World {
    fn new(keep: [u32; VOLUMES]) -> World {
        let records = [0, 1].map(|index| VolumeRecord {
            id: format!("first{index}"),
            agent_id: "a".to_owned(),
            ..VolumeRecord::default()
        });
        let first = Cluster {
            line: Line { id: "first".to_owned(), ..Line::default() },
            saved_records: records.clone(),
            records,
            history: BTreeSet::new(),
            is_rehearsal: false,
            clock_error_ms: 0,
        };
        World {
            entries: Vec::new(),
            facts: Vec::new(),
            clusters: vec![first],
            now_ms: 1000 * HOUR_MS,
            last_id: 0,
            keep,
        }
    }

    fn listing<'a>(&self, line: &'a Line) -> Listing<'a> {
        Listing::new(REPOSITORY, Some(line), Snapshot::parse_list(&json!(self.entries).to_string()).unwrap())
    }

    fn present(&self) -> BTreeSet<usize> {
        self.entries.iter().filter_map(|entry| entry["id"].as_str()?.parse().ok()).collect()
    }

    fn new_id(&mut self) -> String {
        self.last_id += 1;
        format!("id{}", self.last_id)
    }

    /// The number of the backup that a restore of a volume should take.
    fn right_choice(&self, cluster: &Cluster, volume: usize) -> Option<usize> {
        let present = self.present();
        let is_candidate =
            |number: &usize| self.facts[*number].volume == volume && self.facts[*number].is_complete;
        cluster.history.intersection(&present).copied().filter(is_candidate).max()
    }

    fn choice(&self, cluster: &Cluster, index: usize) -> Option<usize> {
        let mut backups = self.listing(&cluster.line).backups_of(&volume(index));
        backups.retain(|backup| backup.standing == BackupCompleteness::Complete);
        latest(&backups, Some(&cluster.records[index])).unwrap().map(|backup| backup.id.parse().unwrap())
    }

    fn delete(&mut self, deletion: Deletion) {
        if let Some(note) = &deletion.note {
            let id = self.new_id();
            self.entries.push(entry(&id, note));
        }
        self.entries.retain(|entry| !deletion.ids.iter().any(|id| entry["id"] == *id));
    }

    fn member(&self, cluster: &Cluster, index: usize) -> Member {
        Member {
            volume: volume(index),
            copy: cluster.records[index].id.clone(),
            replaces: cluster.records[index].replaces.clone(),
            schedule: Some(Schedule { keep: self.keep[index], ..Schedule::default() }),
            ..Member::default()
        }
    }

    fn back_up(&mut self, index: usize, uploads: usize, first: usize, is_scheduled: bool) {
        let cluster = self.clusters[index].clone();
        let now_ms = self.now_ms.saturating_add_signed(cluster.clock_error_ms);
        let mut snapshot = self.listing(&cluster.line).next("host", now_ms);
        snapshot.backup.set = self.new_id();
        snapshot.backup.job = if is_scheduled { SCHEDULED_JOB } else { "client" }.to_owned();
        let is_complete = uploads == VOLUMES;
        for position in 0..uploads {
            let volume = (first + position) % VOLUMES;
            let member = self.member(&cluster, volume);
            snapshot.volume = Some(member.volume);
            snapshot.part = Some(SetPart { number: position + 1, size: VOLUMES });
            snapshot.backup = Backup { copy: member.copy, replaces: member.replaces, ..snapshot.backup };
            self.entries.push(entry(&self.facts.len().to_string(), &snapshot));
            self.clusters[index].history.insert(self.facts.len());
            self.facts.push(Fact { volume, set: self.last_id, is_complete, is_scheduled });
        }
        if is_complete {
            self.expire(index, now_ms);
        }
    }

    fn expire(&mut self, index: usize, now_ms: u64) {
        let cluster = self.clusters[index].clone();
        let listing = self.listing(&cluster.line);
        let members = [0, 1].map(|volume| self.member(&cluster, volume));
        let expired: Vec<&Snapshot> =
            members.iter().flat_map(|member| listing.expired_of(member, now_ms)).collect();
        let chosen_sets = [0, 1].map(|volume| self.facts[self.right_choice(&cluster, volume).unwrap()].set);
        for snapshot in &expired {
            let number: usize = snapshot.backup.id.parse().unwrap();
            assert!(
                cluster.history.contains(&number),
                "retention has removed a backup that the cluster doesn't see"
            );
            assert!(!chosen_sets.contains(&self.facts[number].set), "retention has removed the chosen set");
            assert!(self.facts[number].is_scheduled, "retention has removed a manual backup");
        }
        self.delete(listing.deletion(&expired));
    }

    /// Gives all volumes of a cluster a new copy, as a move or a restore does.
    fn replace_copies(&mut self, index: usize) {
        for volume in 0..VOLUMES {
            let id = self.new_id();
            let record = &mut self.clusters[index].records[volume];
            record.replaces.push(std::mem::replace(&mut record.id, id));
        }
    }

    fn restore(&mut self, parent: usize, is_rehearsal: bool) {
        let parent = self.clusters[parent].clone();
        let mut line = parent.line.child(self.new_id(), 0);
        line.settle(&self.listing(&parent.line).lines());
        let records = parent.saved_records.clone();
        self.clusters.push(Cluster { line, records, is_rehearsal, clock_error_ms: 0, ..parent });
        // The restored records may be older than a move.
        self.check();
        self.replace_copies(self.clusters.len() - 1);
    }

    fn apply(&mut self, index: usize, event: &Event) {
        self.now_ms += HOUR_MS;
        match *event {
            Event::Move => self.replace_copies(index),
            Event::SetClock { hours } => self.clusters[index].clock_error_ms = hours * 3_600_000,
            _ if self.clusters[index].is_rehearsal => {}
            Event::BackUp { uploads, first, is_scheduled } => {
                self.back_up(index, uploads, first, is_scheduled);
            }
            Event::SaveState => self.clusters[index].saved_records = self.clusters[index].records.clone(),
            Event::Restore { is_rehearsal } => self.restore(index, is_rehearsal),
            Event::Purge { volume: purged } => {
                let line = self.clusters[index].line.clone();
                let listing = self.listing(&line);
                let deleted: Vec<&Snapshot> =
                    listing.seen().filter(|snapshot| snapshot.volume == Some(volume(purged))).collect();
                let last_order = listing.all().last().map(|snapshot| snapshot.backup.order);
                let mut remaining = listing.all().iter().filter(|snapshot| !deleted.contains(snapshot));
                if remaining.any(|snapshot| Some(snapshot.backup.order) == last_order) {
                    self.delete(listing.deletion(&deleted));
                }
            }
        }
    }

    fn check(&self) {
        for cluster in &self.clusters {
            for volume in 0..VOLUMES {
                assert_eq!(
                    self.choice(cluster, volume),
                    self.right_choice(cluster, volume),
                    "in {}",
                    cluster.line.id
                );
            }
        }
    }
}

fn event() -> impl Strategy<Value = Event> {
    let backup = |uploads| {
        (0..VOLUMES, prop::bool::weighted(0.8)).prop_map(move |(first, is_scheduled)| Event::BackUp {
            uploads,
            first,
            is_scheduled,
        })
    };
    prop_oneof![
        8 => backup(VOLUMES),
        3 => backup(1),
        2 => Just(Event::Move),
        1 => Just(Event::SaveState),
        2 => any::<bool>().prop_map(|is_rehearsal| Event::Restore { is_rehearsal }),
        2 => prop::sample::select(vec![0, -500, -3, 3, 500]).prop_map(|hours| Event::SetClock { hours }),
        1 => (0..VOLUMES).prop_map(|volume| Event::Purge { volume }),
    ]
}

proptest! {
    #[test]
    fn each_cluster_chooses_the_newest_complete_set_of_its_line_and_retention_spares_it(
        keep in [1..4u32, 1..4u32],
        events in prop::collection::vec((any::<prop::sample::Index>(), event()), 1..40),
    ) {
        let mut world = World::new(keep);
        for (cluster, event) in &events {
            world.apply(cluster.index(world.clusters.len()), event);
            world.check();
        }
    }
}

const SCHEDULED: Event = Event::BackUp { uploads: VOLUMES, first: 0, is_scheduled: true };

#[test]
fn retention_follows_a_volume_across_moves_and_restores_and_leaves_no_notes() {
    let mut world = World::new([2, 1]);
    for event in [SCHEDULED, SCHEDULED, Event::Move, SCHEDULED, Event::Restore { is_rehearsal: false }] {
        world.apply(0, &event);
    }
    for _ in 0..2 {
        world.apply(1, &SCHEDULED);
    }
    assert_eq!(Vec::from_iter(world.present()), [6, 8, 9]);
    assert_eq!(world.entries.len(), 4, "only the set of backup 6 needs a note");
}

#[test]
fn a_parent_that_goes_on_keeps_its_backups() {
    let mut world = World::new([3, 3]);
    for event in [SCHEDULED, Event::Restore { is_rehearsal: false }, SCHEDULED] {
        world.apply(0, &event);
    }
    for _ in 0..4 {
        world.apply(1, &SCHEDULED);
    }
    assert_eq!(Vec::from_iter(world.present()), [0, 1, 2, 3, 6, 7, 8, 9, 10, 11]);
}

/// A backup of the cluster's state that an earlier version has made, at an hour of 1970.
fn released_state(hour: u64) -> Value {
    let time = jiff::Timestamp::from_millisecond((hour * HOUR_MS).try_into().unwrap()).unwrap();
    json!({"id": hour.to_string(), "hostname": "cluster", "time": time.to_string(), "tags": null})
}

#[test]
fn retention_keeps_the_last_ones_one_a_day_and_all_from_the_future() {
    let states = json!([1, 2, 25, 26, 49, 50, 51, 999].map(released_state)).to_string();
    let line = Line { id: "cluster".to_owned(), ..Line::default() };
    let expired = |line: &Line, last, daily, within_ms| {
        let listing = Listing::new(STATE_REPOSITORY, Some(line), Snapshot::parse_list(&states).unwrap());
        let expired = listing.expired(Retention { last, daily, within_ms }, 52 * HOUR_MS);
        Vec::from_iter(expired.iter().map(|state| state.backup.id.clone())).join(" ")
    };
    assert_eq!(expired(&line, 2, 0, 0), "49 26 25 2 1");
    assert_eq!(expired(&line, 1, 2, 0), "50 49 25 2 1");
    assert_eq!(expired(&line, 0, 0, 4 * HOUR_MS), "26 25 2 1");
    // Nothing of a parent expires before the target was read.
    assert_eq!(expired(&line.child("next".to_owned(), 0), 1, 0, 0), "");
}

#[test]
fn untagged_backups_are_complete_sets_in_the_order_of_their_times() {
    let released = |id: &str, time: u64| {
        let tags = ["volume=pg%23data%231", "role=%2A", "copy=S1", "idle=true", &format!("time={time}")]
            .map(str::to_owned);
        json!({"id": id, "hostname": "tepui", "tags": tags})
    };
    let note = json!({"id": "note", "hostname": "tepui", "tags": ["repository=path-shop"]});
    let snapshots =
        Snapshot::parse_list(&json!([released("b", 9000), note, released("a", 1000)]).to_string()).unwrap();
    assert_eq!(snapshots[1].repository.as_deref(), Some("path-shop"));
    let line = Line { id: "any".to_owned(), ..Line::default() };
    let listing = Listing::new("root", Some(&line), snapshots);
    let backups = listing.backups_of(&VolumeRef { role: "*".to_owned(), name: "pg#data#1".to_owned() });
    assert_eq!(
        Vec::from_iter(backups.iter().map(|backup| (backup.id.as_str(), backup.standing))),
        [("a", BackupCompleteness::Complete), ("b", BackupCompleteness::Complete)]
    );
    let [last] = &listing.last_backups()[..] else { panic!() };
    assert_eq!((last.history.succeeded, last.history.was_idle), (Some(9), true));
    assert_eq!(listing.next("host", 5000).backup.order, Some(9001));
}

#[test]
fn a_new_cluster_continues_the_only_line_of_a_target_and_guesses_no_other() {
    let summary = |id: &str, order: u64, parent: Option<&str>| LineSummary {
        id: id.to_owned(),
        reach: [(REPOSITORY.to_owned(), order)].into(),
        ancestors: parent.iter().map(|id| ((*id).to_owned(), [(REPOSITORY.to_owned(), 3)].into())).collect(),
        ..LineSummary::default()
    };
    let joined = |lines: &[LineSummary]| {
        let mut line = Line { id: "new".to_owned(), is_new_to_target: true, ..Line::default() };
        line.settle(lines);
        line
    };
    let reaches = |line: &Line| {
        Vec::from_iter(line.ancestors.iter().map(|ancestor| ancestor.reach.as_ref().unwrap()[REPOSITORY]))
    };
    let [untagged, parent, child] =
        [summary(UNTAGGED, 1, None), summary("a", 5, None), summary("b", 7, Some("a"))];
    assert_eq!(reaches(&joined(&[untagged.clone(), parent.clone()])), [5, 1]);
    assert!(reaches(&joined(&[parent.clone(), summary("new", 6, None)])).is_empty());
    assert!(joined(&[untagged, child.clone()]).is_undecided);
    let both = [parent, child];
    let mut line = joined(&both);
    assert!(line.is_undecided && line.ancestors.is_empty() && !line.is_unsettled());
    line.choose("b");
    line.settle(&both);
    assert_eq!((reaches(&line), line.is_undecided), (vec![7, 3], false));
    // The state of `b` was saved before `b` had read the target.
    let mut line =
        Line { id: "a".to_owned(), ..Line::default() }.child("b".to_owned(), 0).child("c".to_owned(), 0);
    line.settle(&both);
    assert_eq!(reaches(&line), [7, 3]);
}

#[test]
fn a_restore_from_a_file_asks_if_its_line_was_continued_before() {
    let mut world = World::new([1, 1]);
    for event in [SCHEDULED, Event::Restore { is_rehearsal: false }] {
        world.apply(0, &event);
    }
    let restored = |world: &World| {
        let mut line = Line { may_have_sibling: true, ..world.clusters[0].line.child("late".to_owned(), 0) };
        line.settle(&world.listing(&line).lines());
        (line.is_undecided, world.listing(&line).seen().count())
    };
    assert_eq!(restored(&world), (false, 2));
    world.apply(1, &SCHEDULED);
    assert_eq!(restored(&world), (true, 0));
    world.apply(0, &SCHEDULED);
    assert_eq!(restored(&world), (false, 2));
}

#[test]
fn a_cluster_that_has_only_joined_a_target_expires_nothing_of_others() {
    let mut world = World::new([1, 1]);
    world.apply(0, &SCHEDULED);
    let mut line = Line { id: "guest".to_owned(), is_new_to_target: true, ..Line::default() };
    line.settle(&world.listing(&line).lines());
    world.clusters.push(Cluster { line, ..world.clusters[0].clone() });
    for event in [Event::Move, SCHEDULED, SCHEDULED] {
        world.apply(1, &event);
    }
    assert_eq!(Vec::from_iter(world.present()), [0, 1, 4, 5]);
    let backups = world.listing(&world.clusters[1].line).backups_of(&volume(0));
    assert_eq!(Vec::from_iter(backups.iter().map(|backup| backup.is_shared)), [true, false]);
}

#[test]
fn the_last_backup_of_a_moved_persistent_volume_names_its_predecessor() {
    let name = |uuid: &str| VolumeRef { role: "*".to_owned(), name: format!("pg#data#{uuid}") };
    let saved = |uuid: &str, order, former_names| {
        let backup = Backup { copy: "S1".to_owned(), order: Some(order), ..Backup::default() };
        entry(uuid, &Snapshot { backup, volume: Some(name(uuid)), former_names, ..Snapshot::default() })
    };
    let listed = json!([saved("1", 1, Vec::new()), saved("3", 2, vec![name("2"), name("1")])]);
    let statuses =
        Listing::new("root", None, Snapshot::parse_list(&listed.to_string()).unwrap()).last_backups();
    assert_eq!((&statuses[0].volume, &statuses[0].history.predecessor), (&name("3"), &Some(name("1"))));
}

#[test]
fn only_a_successor_beats_the_backups_of_the_current_copy() {
    let ids = |ids: &[&str]| Vec::from_iter(ids.iter().map(|id| (*id).to_owned()));
    let backup =
        |copy: &str, replaces| Backup { copy: copy.to_owned(), replaces: ids(replaces), ..Backup::default() };
    let record = VolumeRecord {
        id: "current".to_owned(),
        agent_id: "a".to_owned(),
        replaces: ids(&["first"]),
        ..VolumeRecord::default()
    };
    let chosen = |last: Backup| {
        latest(&[backup("current", &["first"]), last], Some(&record)).unwrap().unwrap().copy.clone()
    };
    assert_eq!(chosen(backup("aside", &["first"])), "current");
    assert_eq!(chosen(backup("next", &["first", "current"])), "next");
}

#[test]
fn a_volume_that_was_created_again_has_no_latest_backup_until_one_was_restored() {
    let backups = ["old", "new"].map(|copy| Backup { copy: copy.to_owned(), ..Backup::default() });
    let mut record =
        VolumeRecord { id: "new".to_owned(), agent_id: "a".to_owned(), ..VolumeRecord::default() };
    assert_eq!(
        latest(&backups, Some(&record)),
        Err(TwoHistories { current: &backups[1], other: &backups[0] })
    );
    record.is_restored = true;
    assert_eq!(latest(&backups, Some(&record)), Ok(Some(&backups[1])));
}

#[test]
fn the_last_backup_before_a_revert_does_not_expire() {
    let snapshots = [10_u64, 20, 30, 40].map(|time_ms| {
        let job = SCHEDULED_JOB.to_owned();
        let backup =
            Backup { id: time_ms.to_string(), time_ms, copy: "a".to_owned(), job, ..Backup::default() };
        Snapshot { backup, volume: Some(volume(0)), ..Snapshot::default() }
    });
    let listing = Listing::new(REPOSITORY, None, snapshots.into());
    let schedule = Some(Schedule { keep: 1, ..Schedule::default() });

    for (reverts, expected) in
        [(vec![], vec![30, 20, 10]), (vec![25], vec![30, 10]), (vec![15, 35], vec![20])]
    {
        let member =
            Member { volume: volume(0), copy: "a".to_owned(), schedule, reverts, ..Member::default() };
        let expired = listing.expired_of(&member, 50);
        assert_eq!(Vec::from_iter(expired.iter().map(|snapshot| snapshot.backup.time_ms)), expected);
    }
}

#[test]
fn the_last_moment_of_another_volume_does_not_expire() {
    let snapshots = [10_u64, 20, 30].map(|time_ms| {
        let moment =
            Some(crate::volumes::transfers::StackMoment { id: time_ms.to_string(), ..Default::default() });
        let (copy, job) = ("a".to_owned(), SCHEDULED_JOB.to_owned());
        let backup = Backup { id: time_ms.to_string(), time_ms, copy, job, moment, ..Backup::default() };
        Snapshot { backup, volume: Some(volume(0)), ..Snapshot::default() }
    });
    let listing = Listing::new(REPOSITORY, None, snapshots.into());
    let schedule = Some(Schedule { keep: 1, ..Schedule::default() });
    let kept_moments = vec!["10".to_owned()];
    let member =
        Member { volume: volume(0), copy: "a".to_owned(), schedule, kept_moments, ..Member::default() };

    let expired = listing.expired_of(&member, 50);

    assert_eq!(Vec::from_iter(expired.iter().map(|snapshot| snapshot.backup.time_ms)), [20]);
}
