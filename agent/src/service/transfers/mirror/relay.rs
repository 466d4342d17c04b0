//! Applies changes on a second thread, so that reading a volume and writing its copy overlap.

use std::mem::take;
use std::sync::mpsc;
use std::thread;

use super::super::{Result, refused};
use super::{BLOCK, Change};

/// A batch is passed on when it has this many bytes of data, or this many changes.
const BATCH_BYTES: usize = 2 * BLOCK;
const BATCH_LENGTH: usize = 256;

/// Runs `pass` with a sink whose changes go to `apply`. All are applied when it returns.
pub(in super::super) fn relay(
    mut apply: impl FnMut(Change) -> Result<()> + Send,
    pass: impl FnOnce(&mut dyn FnMut(Change) -> Result<()>) -> Result<()>,
) -> Result<()> {
    let (batches, queue) = mpsc::sync_channel::<Vec<Change>>(1);
    // Batches return to the thread that has allocated them, since mimalloc is slow to reuse blocks that others have freed.
    let (returns, applied) = mpsc::channel();

    thread::scope(|scope| {
        let writer = scope.spawn(move || {
            for batch in queue {
                batch.iter().cloned().try_for_each(&mut apply)?;
                let _ = returns.send(batch);
            }
            Ok(())
        });

        let (mut batch, mut bytes) = (Vec::new(), 0);
        let passed = pass(&mut |change| {
            if let Change::Write(block) = &change {
                bytes += block.data.len();
            }
            batch.push(change);
            if bytes < BATCH_BYTES && batch.len() < BATCH_LENGTH {
                return Ok(());
            }

            bytes = 0;
            applied.try_iter().for_each(drop);
            batches.send(take(&mut batch)).map_err(|_| refused("the copy has failed"))
        });

        // If the writer has ended, its error is the cause.
        let _ = batches.send(batch);
        drop(batches);
        let written: Result<()> = writer.join().map_err(|_| refused("the copy has failed"))?;
        written.and(passed)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn send_all(sink: &mut dyn FnMut(Change) -> Result<()>) -> Result<()> {
        (0..10_000).map(Change::Clear).try_for_each(sink)
    }

    #[test]
    fn all_changes_arrive_in_order() {
        let mut arrived = Vec::new();
        let apply = |change| {
            arrived.push(change);
            Ok(())
        };
        relay(apply, send_all).unwrap();
        assert!(arrived.into_iter().eq((0..10_000).map(Change::Clear)));
    }

    #[test]
    fn the_error_of_a_write_is_reported_even_for_the_last_change() {
        for failing in [0, 9_999] {
            let apply =
                |change| if change == Change::Clear(failing) { Err(refused("no room")) } else { Ok(()) };
            assert_eq!(relay(apply, send_all).unwrap_err().to_string(), "no room");
        }
    }
}
