//! Restores and undos by seeded commands that die at any step, while hosts lose what they have staged.

use model::random::SeededRng;
use model::releases::ReleaseTag;

use super::*;

const SEEDS: u64 = 3000;
const BACKUP: &str = "backup";

#[derive(Default)]
struct Volume {
    agent: String,
    /// The time of its data, and the writes since.
    data: (String, u32),
    /// The last install, with what it has displaced.
    receipt: Option<(String, VolumeData)>,
    staged: Option<String>,
}

struct World {
    random: SeededRng,
    volumes: BTreeMap<String, Volume>,
    /// By id.
    replaced: BTreeMap<String, (String, u32)>,
    record: Option<StackRestore>,
    /// The time of the code that runs.
    running: Option<String>,
    writes: u32,
    /// Whether steps fail.
    is_faulty: bool,
    /// Whether today's release fails, before the restore and after its undo.
    is_broken: bool,
}

fn release(time: &str) -> ReleaseTag {
    ReleaseTag { number: 1, digest: time.to_owned() }
}

impl World {
    fn new(seed: u64) -> World {
        let mut random = SeededRng::new(seed);
        let volumes = (0..=random.below(4)).map(|number| {
            let agent = random.below(3).to_string();
            (format!("/shop/{number}"), Volume { agent, data: ("today".to_owned(), 0), ..Volume::default() })
        });
        let volumes = volumes.collect();
        let running = Some("today".to_owned());
        World {
            random,
            volumes,
            replaced: BTreeMap::new(),
            record: None,
            running,
            writes: 0,
            is_faulty: true,
            is_broken: seed % 2 == 1,
        }
    }

    fn fails(&mut self) -> bool {
        self.is_faulty && self.random.below(10) == 0
    }

    /// The services write, and a host may restart.
    fn pass_time(&mut self) {
        if let Some(code) = &self.running {
            for volume in self.volumes.values_mut() {
                assert_eq!(volume.data.0, *code, "a service runs on the data of another time");
                volume.data.1 += 1;
                self.writes += 1;
            }
        }
        if self.fails() {
            let agent = self.random.below(3).to_string();
            self.volumes
                .values_mut()
                .filter(|volume| volume.agent == agent)
                .for_each(|volume| volume.staged = None);
        }

        let copies = self.volumes.values().map(|volume| &volume.data).chain(self.replaced.values());
        assert_eq!(copies.map(|(_, writes)| writes).sum::<u32>(), self.writes, "a write is lost");
    }

    fn inspect(&self, volumes: &[RestoredVolume]) -> BTreeMap<String, Finding> {
        let finding = |volume: &RestoredVolume| match &self.volumes[&volume.path].receipt {
            Some((run, displaced)) if *run == volume.run => Finding::Installed(displaced.clone()),
            _ => Finding::Unchanged,
        };
        volumes.iter().map(|volume| (volume.path.clone(), finding(volume))).collect()
    }

    fn install(&mut self, wanted: &RestoredVolume) -> Option<()> {
        let volume = self.volumes.get_mut(&wanted.path).unwrap();
        let (id, data) = match &wanted.wanted {
            VolumeData::Backup(_) => {
                (volume.staged.take_if(|run| *run == wanted.run)?, (BACKUP.to_owned(), 0))
            }
            VolumeData::Replaced(id) => (id.clone(), self.replaced.remove(id).unwrap()),
            other => panic!("{other:?} is no data"),
        };
        self.replaced.insert(id.clone(), std::mem::replace(&mut volume.data, data));
        volume.receipt = Some((wanted.run.clone(), VolumeData::Replaced(id)));
        Some(())
    }

    /// Returns none if the command has died, or has failed.
    fn run(&mut self, restore: StackRestore) -> Option<()> {
        let mut course = Course::new(restore);
        let mut event = Event::Begun;
        loop {
            self.pass_time();
            if self.fails() {
                return None;
            }

            let effect = course.step(std::mem::replace(&mut event, Event::Done));
            match effect {
                Effect::Inspect(volumes) => event = Event::Inspected(self.inspect(&volumes)),
                Effect::Stage(mut volumes) => {
                    for staged in &mut volumes {
                        let volume = self.volumes.get_mut(&staged.path).unwrap();
                        staged.agent_id.clone_from(&volume.agent);
                        staged.run = self.random.next_u64().to_string();
                        volume.staged = Some(staged.run.clone());
                    }
                    event = Event::Staged(volumes);
                }
                Effect::Record(restore) => self.record = Some(restore),
                Effect::Stop => self.running = None,
                Effect::Switch(volumes) => {
                    for volume in &volumes {
                        self.install(volume)?;
                        if self.fails() {
                            return None;
                        }
                    }
                }
                Effect::Deploy => {
                    self.running = Some(course.restore.release.digest.clone());
                    if self.is_broken && course.restore.release.digest != BACKUP {
                        event = Event::ReleaseFailed("it crashes".to_owned());
                    }
                }
                Effect::Finish => return Some(()),
                Effect::Fail(why) => panic!("{why}"),
            }
        }
    }

    /// What the command begins with.
    fn choose(&self, is_undo: bool) -> Option<StackRestore> {
        let current = release(self.running.as_deref().unwrap_or_default());
        match self.record.clone() {
            Some(restore) if !restore.is_finished && restore.is_undo == is_undo => Some(restore),
            Some(mut restore) if is_undo => {
                if !restore.is_finished {
                    let findings = self.inspect(&restore.volumes);
                    apply_findings(&mut restore, &findings);
                }
                let mut undo = reverse(&restore);
                if restore.is_finished {
                    undo.began_in_failure = self.is_broken && current.digest != BACKUP;
                }
                Some(undo)
            }
            None if !is_undo => {
                let volume = |path: &String| RestoredVolume {
                    path: path.clone(),
                    wanted: VolumeData::Backup(path.clone()),
                    ..RestoredVolume::default()
                };
                let volumes = self.volumes.keys().map(volume).collect();
                Some(StackRestore {
                    release: release(BACKUP),
                    former_release: current,
                    began_in_failure: self.is_broken,
                    volumes,
                    ..StackRestore::default()
                })
            }
            _ => None,
        }
    }
}

#[test]
fn no_service_meets_mixed_data_and_no_write_is_lost_wherever_a_command_dies() {
    for seed in 0..SEEDS {
        let mut world = World::new(seed);
        for _ in 0..12 {
            let is_undo = world.random.below(2) == 0;
            if let Some(restore) = world.choose(is_undo) {
                world.run(restore);
            }
        }

        // Once the faults end, both times can be reached.
        world.is_faulty = false;
        let mut times = BTreeSet::new();
        for _ in 0..3 {
            let restore = world.choose(world.record.is_some()).unwrap();
            assert_eq!(world.run(restore), Some(()), "seed {seed}");
            world.pass_time();
            times.extend(world.running.clone());
        }
        assert_eq!(times.len(), 2, "seed {seed}");
    }
}

#[test]
fn a_volume_that_is_lost_after_its_switch_is_restored_again() {
    let volume = RestoredVolume {
        path: "/shop/data".to_owned(),
        wanted: VolumeData::Backup("1".to_owned()),
        displaced: Some(VolumeData::Replaced("2".to_owned())),
        ..RestoredVolume::default()
    };
    let mut course = Course::new(StackRestore { volumes: vec![volume.clone()], ..StackRestore::default() });

    let effect = course.step(Event::Inspected([(volume.path.clone(), Finding::Lost)].into()));

    assert_eq!(effect, Effect::Stage(vec![RestoredVolume { displaced: None, ..volume }]));
}

#[test]
fn services_that_a_restore_has_left_stopped_are_not_the_users_choice() {
    use serde_json::json;

    let is_left = |result, steps| {
        let record = json!({"restore": {"is_undo": true}, "last_result": result, "steps": steps});
        has_left_services_stopped(&client::view(&record))
    };
    let undo = |is_success| json!({"is_success": is_success, "message": "undid the last restore", "time": 2});
    let step = |message, time| json!([{"is_success": true, "message": message, "time": time}]);

    assert!(is_left(undo(false), json!([])));
    assert!(is_left(undo(true), step("gave up the restore to 1234", 3)));
    assert!(!is_left(undo(true), step("gave up the restore to 1234", 1)));
    assert!(!is_left(undo(false), step("stopped web", 3)));
}
