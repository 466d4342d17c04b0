//! The registry's history as the ensemble has it on disk: every write of its head node in order, and the refused
//! writes. The masters' logs are compared with it.

use std::collections::BTreeMap;

use integration::OrFail;
use integration::masters::PATH;
use integration::zookeeper::Transaction;
use serde_json::Value;

use super::logs::{Line, field};

/// Name of the head node.
const HEAD: &str = "tepui_registry";
/// Log messages of masters about accepted writes.
const WRITE_MESSAGES: [&str; 2] = [" registry taken over ", " registry written "];

/// A write of the head node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    zxid: i64,
    session: i64,
    epoch: u64,
    serial: u64,
    writer: String,
}

/// All writes of the registry.
#[derive(Debug, Default)]
pub struct History {
    pub writes: Vec<Write>,
    /// Transaction id and session of refused writes.
    refused: Vec<(i64, i64)>,
}

impl History {
    #[track_caller]
    pub fn from_transactions(transactions: &[Transaction]) -> History {
        let mut history = History::default();
        for transaction in transactions {
            if transaction.refused {
                history.refused.push((transaction.zxid, transaction.session));
            } else if let Some(head) = transaction.contents.get(&format!("{PATH}/{HEAD}")) {
                history.writes.push(Write::read(transaction, head));
            }
        }
        history
    }

    /// Epochs never decrease, the writes in each are numbered without a gap, and all of them come from one master.
    #[track_caller]
    pub fn check_fencing(&self) {
        for two in self.writes.windows(2) {
            let (before, after) = (&two[0], &two[1]);
            let goes_on = before.epoch == after.epoch
                && before.writer == after.writer
                && before.serial + 1 == after.serial;
            let taken_over = before.epoch < after.epoch && after.serial == 0;
            assert!(
                goes_on || taken_over,
                "the ensemble has accepted a write of a leader that was succeeded: {after:?} after {before:?}"
            );
        }
    }

    /// Each write in a master's log is in the history with the same values.
    #[track_caller]
    pub fn check_logs(&self, masters: &[Vec<Line>]) {
        let written: BTreeMap<i64, (u64, u64)> =
            self.writes.iter().map(|write| (write.zxid, (write.epoch, write.serial))).collect();
        let is_registry_write = |line: &&Line| WRITE_MESSAGES.iter().any(|what| line.contains(what));
        for line in masters.iter().flatten().filter(is_registry_write) {
            // The first write created the node, so the master doesn't know its transaction id.
            let zxid = i64::try_from(line.number("zxid")).or_fail("a zxid");
            let serial = field(&line.text, "serial").and_then(|text| text.parse().ok()).unwrap_or(0);
            if zxid > 0 {
                let logged = Some((line.number("epoch"), serial));
                assert_eq!(
                    written.get(&zxid).copied(),
                    logged,
                    "the ensemble has other values: {}",
                    line.text
                );
            }
        }
    }

    /// Number of refused writes that came from a leader after another one had taken over.
    pub fn late_writes(&self) -> usize {
        let mut began = BTreeMap::new();
        for write in &self.writes {
            began.entry(write.session).or_insert(write.zxid);
        }
        let is_late = |(zxid, session): &&(i64, i64)| {
            let before = self.writes.partition_point(|write| write.zxid < *zxid);
            let led = began.get(session).is_some_and(|first| first < zxid);
            led && self.writes[..before].last().is_some_and(|last| last.session != *session)
        };
        self.refused.iter().filter(is_late).count()
    }

    /// Number of writes that are no takeovers.
    pub fn changes(&self) -> usize {
        self.writes.iter().filter(|write| write.serial > 0).count()
    }
}

impl Write {
    #[track_caller]
    fn read(transaction: &Transaction, head: &[u8]) -> Write {
        let head: Value = serde_json::from_slice(head).or_fail("the head of the registry");
        let number = |name: &str| head[name].as_u64().or_fail(name);
        Write {
            zxid: transaction.zxid,
            session: transaction.session,
            epoch: number("epoch"),
            serial: number("serial"),
            writer: head["writer"].as_str().or_fail("its writer").to_owned(),
        }
    }
}

#[test]
fn write_by_a_deposed_leader_is_detected() {
    let write = |zxid, session, epoch, serial| Write {
        zxid,
        session,
        epoch,
        serial,
        writer: format!("of {session}"),
    };
    let of = |writes: &[Write]| History { writes: writes.to_vec(), refused: vec![(4, 1), (2, 2)] };
    let fenced = |writes: &[Write]| std::panic::catch_unwind(|| of(writes).check_fencing()).is_ok();
    let good = [write(1, 1, 5, 0), write(2, 1, 5, 1), write(3, 2, 6, 0), write(5, 2, 6, 1)];
    assert!(fenced(&good));
    assert_eq!((of(&good).late_writes(), of(&good).changes()), (1, 2));
    assert!(!fenced(&[&good[..], &[write(6, 1, 5, 2)]].concat()), "a lower epoch");
    assert!(!fenced(&[&good[..], &[write(6, 1, 6, 2)]].concat()), "another's epoch");
    assert!(!fenced(&[&good[..], &[write(6, 2, 6, 3)]].concat()), "a write that is missing");
    let logged = |text: &str| vec![vec![Line { at: 0, text: format!("x registry written {text}") }]];
    of(&good).check_logs(&logged("epoch=6 serial=1 zxid=5"));
    for other in ["epoch=6 serial=1 zxid=6", "epoch=5 serial=2 zxid=5"] {
        assert!(std::panic::catch_unwind(|| of(&good).check_logs(&logged(other))).is_err(), "{other}");
    }
}
