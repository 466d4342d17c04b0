//! Tests of releases through the master's calls, with a registry that stores each write at once.

use std::time::Duration;

use model::Moment;
use model::stacks::{MAX_HISTORY, Origin, StackChange, StackRequest, StackSettings};
use security::Caller;
use security::access::Path;
use serde_json::json;

use super::*;
use crate::logic::{CallId, Effect, Event, OperatorAction, RegistryState, fixture};

struct Cluster {
    state: State,
    registry: RegistryState,
}

fn begin() -> StackChange {
    StackChange::Begin { origin: Origin::default(), settings: StackSettings::default() }
}

fn keep(digest: &str, is_good: bool, bytes: usize) -> StackChange {
    let content = json!([digest, "x".repeat(bytes)]);
    StackChange::KeepRelease(NewRelease { digest: digest.to_owned(), is_good, content })
}

impl Cluster {
    fn elect(registry: RegistryState) -> Cluster {
        let mut cluster = Cluster { state: State::new(fixture::settings(), 1, Moment::ZERO), registry };
        cluster.step(Event::Elected(cluster.registry.clone().into()));
        cluster
    }

    /// Returns the error of a refused call.
    fn step(&mut self, event: Event) -> Option<String> {
        let mut effects = Vec::new();
        let now = self.state.now.after(Duration::from_millis(1));
        self.state.step(now, event, &mut effects);
        let mut error = None;
        for effect in effects {
            match effect {
                Effect::Persist { write_id, change } => {
                    self.registry.apply(&change);
                    self.step(Event::Persisted { write_id, done: true });
                }
                Effect::Answer { outcome: Err(why), .. } => error = Some(why.to_string()),
                _ => {}
            }
        }
        error
    }

    fn send(&mut self, stack: &str, change: StackChange) -> Option<String> {
        let request = StackRequest { name: stack.to_owned(), lease: "anna".to_owned(), change };
        let action = OperatorAction::Stack(Box::new(request));
        self.step(Event::Operator { call: CallId(1), caller: Caller::default(), action })
    }

    fn send_all(&mut self, stack: &str, changes: Vec<StackChange>) {
        for change in changes {
            assert_eq!(self.send(stack, change), None);
        }
    }

    fn apply(&mut self, stack: &str, release: StackChange) {
        let finish = StackChange::Finish { is_success: true, message: String::new() };
        // The CLI repeats `Begin` to change the settings.
        self.send_all(stack, vec![StackChange::Acquire, begin(), release, begin(), finish]);
    }

    /// Deletes a stack without volumes. Its record stays for its images.
    fn delete(&mut self, stack: &str) {
        let images = StackChange::KeepImages([("/web".to_owned(), "web:1@sha256:1".to_owned())].into());
        self.send_all(stack, vec![StackChange::Acquire, images, StackChange::Delete(BTreeSet::new())]);
    }

    /// The stored releases as `1a`, with `?` unless they are good. Checks that exactly these have content.
    fn releases(&self, stack: &str) -> String {
        let summaries =
            self.registry.stacks.get(stack).map(|record| record.releases.clone()).unwrap_or_default();
        assert!(self.state.releases.keys().eq(self.registry.releases.keys()));
        assert_eq!(self.registry.releases.keys().filter(|key| key.stack == stack).count(), summaries.len());
        let describe = |summary: &ReleaseSummary| {
            let content = &self.registry.releases[&ReleaseKey::new(stack, summary.number)].json;
            assert!(content.starts_with(&format!("[\"{}\"", summary.digest)));
            format!("{}{}{}", summary.number, summary.digest, if summary.is_good { "" } else { "?" })
        };
        summaries.iter().map(describe).collect::<Vec<_>>().join(" ")
    }

    fn history(&self) -> Vec<Option<u64>> {
        self.registry.stacks["shop"].history().map(|result| result.release).collect()
    }
}

#[test]
fn a_known_digest_keeps_its_number_and_becomes_the_newest() {
    let mut cluster = Cluster::elect(RegistryState::default());
    for (digest, is_good, expected) in [
        ("a", false, "1a?"),
        ("a", true, "1a"),
        ("a", false, "1a"),
        ("b", false, "2b? 1a"),
        ("a", false, "1a 2b?"),
        ("c", true, "3c 1a 2b?"),
    ] {
        cluster.apply("shop", keep(digest, is_good, 0));
        assert_eq!(cluster.releases("shop"), expected);
    }
    assert_eq!(cluster.history(), [3, 1, 2, 1, 1, 1].map(Some));
    cluster.send_all("shop", vec![StackChange::Acquire, StackChange::ConfirmRelease(2)]);
    for refused in [keep("d", true, 0), StackChange::ConfirmRelease(4), StackChange::HoldRelease(4)] {
        assert!(cluster.send("shop", refused).is_some());
    }
    assert_eq!(cluster.releases("shop"), "3c 1a 2b");

    // A client dies before `Finish`, and the next apply fails.
    cluster.send_all("shop", vec![begin(), keep("d", true, 0), StackChange::Release]);
    cluster.apply("shop", StackChange::Renew);
    assert_eq!(cluster.history()[..3], [None, Some(4), Some(3)]);
}

#[test]
fn a_rollback_marks_the_release_that_it_leaves_until_that_is_deployed_again() {
    let mut cluster = Cluster::elect(RegistryState::default());
    for (digest, rollback_target, expected) in [
        ("a", None, vec![]),
        ("b", None, vec![]),
        ("c", None, vec![]),
        ("c", Some(3), vec![]),
        ("b", Some(2), vec![3]),
        ("c", Some(3), vec![]),
        ("b", Some(2), vec![3]),
        ("a", Some(1), vec![2, 3]),
        ("c", Some(3), vec![2]),
        ("b", None, vec![]),
    ] {
        let settings = StackSettings { rollback_target, ..StackSettings::default() };
        let begin = StackChange::Begin { origin: Origin::default(), settings };
        cluster
            .send_all("shop", vec![StackChange::Acquire, begin, keep(digest, true, 0), StackChange::Release]);
        let marked = cluster.registry.stacks["shop"].releases.iter().filter(|summary| summary.is_rolled_back);
        assert_eq!(Vec::from_iter(marked.map(|summary| summary.number)), expected, "{digest}");
    }
}

#[test]
fn releases_outlast_a_deletion_as_long_as_the_record_and_numbers_are_not_reused() {
    let mut cluster = Cluster::elect(RegistryState::default());
    for stack in ["shop", "shop/blog"] {
        cluster.apply(stack, keep("a", true, 0));
        cluster.delete(stack);
    }
    let mut cluster = Cluster::elect(cluster.registry);
    cluster.apply("shop", keep("b", true, 0));
    assert_eq!(cluster.releases("shop"), "2b 1a");
    cluster.send_all("shop", vec![StackChange::Acquire, StackChange::DropReleases]);
    cluster.delete("shop");
    assert_eq!([cluster.releases("shop"), cluster.releases("shop/blog")], ["", "1a"]);
    cluster.apply("shop", keep("a", true, 0));
    assert_eq!(cluster.history(), [Some(3), None, Some(2), None, Some(1)]);

    let forget_images = StackChange::KeepImages(BTreeMap::new());
    cluster.send_all("shop", vec![StackChange::Acquire, forget_images, StackChange::Delete(BTreeSet::new())]);
    assert_eq!(cluster.releases("shop"), "");
    stacks::remove_below(&mut cluster.state, &Path::of("shop"));
    assert!(cluster.state.releases.is_empty());
}

#[test]
fn another_project_does_not_inherit_the_releases_of_a_deleted_stack() {
    let begin_from = |repository: &str| StackChange::Begin {
        origin: Origin { repository: repository.to_owned(), ..Origin::default() },
        settings: StackSettings::default(),
    };
    let mut cluster = Cluster::elect(RegistryState::default());
    cluster.send_all("shop", vec![StackChange::Acquire, begin_from("ours"), keep("a", true, 0)]);
    for (repository, expected) in [("ours", "1a"), ("theirs", "")] {
        // The second deletion finds no origin.
        cluster.delete("shop");
        cluster.delete("shop");
        cluster.send_all("shop", vec![StackChange::Acquire, begin_from(repository)]);
        assert_eq!(cluster.releases("shop"), expected);
    }
}

#[test]
fn all_releases_of_deleted_stacks_make_room() {
    let mut cluster = Cluster::elect(RegistryState::default());
    let names = ["shop/a", "shop/b", "shop/c", "shop/d", "shop/e"];
    for name in names {
        cluster.apply(name, keep("a", true, MAX_RELEASE_BYTES - 2 * OVERHEAD_BYTES));
        cluster.delete(name);
    }
    assert_eq!(names.map(|name| cluster.releases(name)), ["", "1a", "1a", "1a", "1a"]);
    assert!(limit_problems(&cluster.state).is_empty());
}

#[test]
fn a_release_that_a_backup_names_outlasts_twenty_others_until_its_time_is_up() {
    for (until, is_kept) in [(u64::MAX, true), (0, false)] {
        let mut cluster = Cluster::elect(RegistryState::default());
        cluster.apply("shop", keep("backed-up", true, 1));
        let mut record = StackRecord::clone(cluster.state.stacks.get("shop").unwrap());
        record.releases[0].backed_up_until = Some(until);
        record.lease = Some(model::stacks::Lease { has_begun: true, ..Default::default() });

        for number in 0..30 {
            let release = NewRelease { digest: number.to_string(), is_good: true, content: Value::Null };
            add_summary(&mut record, release, 1.0).unwrap();
        }

        assert_eq!(record.releases.iter().any(|release| release.number == 1), is_kept);
        assert_eq!(record.releases.len(), 20 + usize::from(is_kept));
    }
}

#[test]
fn unconfirmed_releases_do_not_displace_the_last_good_one() {
    let mut cluster = Cluster::elect(RegistryState::default());
    for number in 1..=30 {
        cluster.apply("shop", keep(&format!("-{number}"), number <= 2, 0));
    }
    let releases = cluster.releases("shop");
    assert!(releases.ends_with(" 13-13? 12-12? 2-2"), "{releases}");
    assert_eq!(releases.split(' ').count(), MAX_HISTORY);
}

#[test]
fn old_releases_make_room_but_never_the_newest_or_a_held_one() {
    // Four of these fit into a top-level path.
    let large = |digest| keep(digest, true, MAX_RELEASE_BYTES - 2 * OVERHEAD_BYTES);
    let mut cluster = Cluster::elect(RegistryState::default());
    for digest in ["a", "b"] {
        cluster.apply("lab", keep(digest, true, 0));
    }
    for digest in ["a", "b", "c", "d", "e"] {
        cluster.apply("shop", large(digest));
    }
    assert_eq!(cluster.releases("shop"), "5e 4d 3c 2b");
    assert!(limit_problems(&cluster.state).is_empty());
    cluster.send_all("shop", vec![StackChange::Acquire, StackChange::HoldRelease(2)]);
    cluster.apply("shop/x", large("a"));
    assert_eq!(cluster.releases("shop"), "5e 4d 2b");
    cluster.apply("shop/y", large("a"));
    assert_eq!(limit_problems(&cluster.state).len(), 1);

    cluster.send_all("shop/z", vec![StackChange::Acquire, begin()]);
    let before = cluster.registry.clone();
    for (release, words) in [
        (large("a"), "stacks of /shop would exceed"),
        (keep("a", true, MAX_RELEASE_BYTES), "split the stack"),
        (keep("", true, 0), "digest"),
    ] {
        assert!(cluster.send("shop/z", release).unwrap().contains(words), "{words}");
    }
    assert!(cluster.registry == before);
    assert_eq!([cluster.releases("shop"), cluster.releases("lab")], ["5e 2b", "2b 1a"]);
}

#[test]
fn a_new_leader_removes_incomplete_releases() {
    let mut cluster = Cluster::elect(RegistryState::default());
    for stack in ["shop", "rewritten", "deleted"] {
        cluster.apply(stack, keep("a", true, 0));
        cluster.apply(stack, keep("b", true, 0));
    }
    let mut registry = cluster.registry;
    registry.releases.remove(&ReleaseKey::new("shop", 2));
    registry.stacks.get_mut("rewritten").unwrap().releases.clear();
    registry.stacks.remove("deleted");
    let cluster = Cluster::elect(registry);
    assert_eq!(["shop", "rewritten", "deleted"].map(|stack| cluster.releases(stack)), ["1a", "", ""]);
}

#[test]
fn digests_of_images_and_paths_of_copies_are_found() {
    let digests = ["a", "b"].map(|digit| format!("sha256:{}", digit.repeat(64)));
    let copy = "/shop/stack-a.conf-0123456789abcdef";
    let image = format!("tepui.internal/shop/web:1@{}", digests[0]);
    let content = json!([{"image": image, "pin": digests[1], "source": copy}, "/shop/password", "sha256:ab"]);
    assert_eq!(Vec::from_iter(find_names(&content.to_string())), [copy, &digests[0], &digests[1]]);
}
