//! Applies recovered data on a separate thread while recovery continues reading.
//!
//! Reading computes checksums and copies; applying looks up keys. Each takes about half of the time
//! to open a large store. Recovery learns of an entry that does not fit when it calls
//! [`Applier::settle`]. Nothing after such an entry is applied.

use std::mem;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;

use crate::entry::{DumpItem, Frame, Replay};
use crate::error::OpenError;

/// A batch ends with the entry that exceeds this size.
const BATCH_BYTES: usize = 256 << 10;
/// A batch also ends at this number of entries.
const BATCH_ENTRIES: usize = 1_024;
/// Batches that may wait.
const BATCHES_WAITING: usize = 8;

/// An entry that does not fit the state before it.
#[derive(Debug)]
pub(crate) struct ReplayError {
    /// The entry's offset in its file; 0 for an item of a dump.
    pub(crate) offset: u64,
    pub(crate) reason: String,
}

enum Batch {
    Restart,
    Items(Vec<DumpItem>),
    /// Frames with their offsets.
    Frames(Vec<(u64, Frame)>),
    /// Requests the first misfit.
    Settle(SyncSender<Option<ReplayError>>),
}

/// The handle through which recovery sends entries to the thread that applies them.
pub(crate) struct Applier {
    batches: SyncSender<Batch>,
    items: Vec<DumpItem>,
    frames: Vec<(u64, Frame)>,
    bytes: usize,
}

impl Applier {
    /// Runs `work` and applies its batches at the same time. Returns when both have ended.
    pub(crate) fn run<T>(
        replay: &mut dyn Replay,
        work: impl FnOnce(&mut Self) -> Result<T, OpenError>,
    ) -> Result<T, OpenError> {
        let name = "decube-apply";
        thread::scope(|scope| {
            let (batches, coming) = sync_channel(BATCHES_WAITING);
            thread::Builder::new()
                .name(name.into())
                .spawn_scoped(scope, move || apply(replay, &coming))
                .map_err(|source| OpenError::Thread { name, source })?;
            let mut applier = Self { batches, items: Vec::new(), frames: Vec::new(), bytes: 0 };
            work(&mut applier)
        })
    }

    /// Adds the next item of the dump.
    pub(crate) fn item(&mut self, item: DumpItem) {
        let bytes = if let DumpItem::Record(record) = &item { record.size_bytes() } else { 0 };
        self.items.push(item);
        self.count(bytes);
    }

    /// Adds the next frame, with its offset and its length in the file.
    pub(crate) fn frame(&mut self, offset: u64, bytes: u64, frame: Frame) {
        self.frames.push((offset, frame));
        self.count(usize::try_from(bytes).unwrap_or(BATCH_BYTES));
    }

    /// Discards everything added so far.
    pub(crate) fn restart(&mut self) {
        self.items.clear();
        self.frames.clear();
        self.bytes = 0;
        self.send(Batch::Restart);
    }

    /// Waits until everything added is applied, or returns the first error.
    pub(crate) fn settle(&mut self) -> Result<(), ReplayError> {
        self.flush();
        let (reply, response) = sync_channel(1);
        self.send(Batch::Settle(reply));
        let panicked =
            || ReplayError { offset: 0, reason: "the thread that applies it panicked".into() };
        response.recv().unwrap_or_else(|_| Some(panicked())).map_or(Ok(()), Err)
    }

    fn count(&mut self, bytes: usize) {
        self.bytes += bytes;
        let entries = self.items.len() + self.frames.len();
        if self.bytes >= BATCH_BYTES || entries >= BATCH_ENTRIES {
            self.flush();
        }
    }

    /// The items of a dump precede all frames.
    fn flush(&mut self) {
        self.bytes = 0;
        if !self.items.is_empty() {
            let items = mem::take(&mut self.items);
            self.send(Batch::Items(items));
        }
        if !self.frames.is_empty() {
            let frames = mem::take(&mut self.frames);
            self.send(Batch::Frames(frames));
        }
    }

    fn send(&self, batch: Batch) {
        // The receiver is gone only after a panic, which the end of the scope passes on.
        drop(self.batches.send(batch));
    }
}

/// The thread's body.
fn apply(replay: &mut dyn Replay, batches: &Receiver<Batch>) {
    let mut misfit = None;
    for batch in batches {
        match batch {
            Batch::Restart => {
                replay.restart();
                misfit = None;
            }
            Batch::Settle(asker) => drop(asker.send(misfit.take())),
            Batch::Items(_) | Batch::Frames(_) if misfit.is_some() => {}
            Batch::Items(items) => {
                let fit = items.into_iter().try_for_each(|item| replay.item(item));
                misfit = fit.err().map(|reason| ReplayError { offset: 0, reason });
            }
            Batch::Frames(frames) => {
                let fit = frames.into_iter().try_for_each(|(offset, frame)| {
                    replay.frame(frame).map_err(|reason| ReplayError { offset, reason })
                });
                misfit = fit.err();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::entry::Entry;
    use crate::types::{LeaseId, Revision};

    /// Rejects one sequence number.
    #[derive(Default)]
    struct RejectingReplay {
        rejected: u64,
        applied: Vec<u64>,
        restarts: u32,
    }

    impl Replay for RejectingReplay {
        fn restart(&mut self) {
            self.applied.clear();
            self.restarts += 1;
        }

        fn item(&mut self, _: DumpItem) -> Result<(), String> {
            Ok(())
        }

        fn frame(&mut self, frame: Frame) -> Result<(), String> {
            if frame.sequence == self.rejected {
                return Err("it does not fit".into());
            }
            self.applied.push(frame.sequence);
            Ok(())
        }
    }

    fn feed(applier: &mut Applier, sequences: std::ops::Range<u64>) {
        for sequence in sequences {
            let entry = Entry::LeaseEnd { id: LeaseId(1), revision: Revision(1) };
            let frame = Frame { sequence, term: 1, wall: Duration::ZERO, entry };
            applier.frame(sequence * 100, BATCH_BYTES as u64 / 3, frame);
        }
    }

    #[test]
    fn the_first_misfit_is_reported_with_its_offset_and_nothing_after_it_is_applied() {
        let mut picky = RejectingReplay { rejected: 40, ..RejectingReplay::default() };
        let offset = Applier::run(&mut picky, |applier| {
            feed(applier, 0..90);
            Ok(applier.settle().unwrap_err().offset)
        });
        assert_eq!(offset.unwrap(), 4_000);
        assert_eq!(picky.applied, (0..40).collect::<Vec<_>>());
    }

    #[test]
    fn all_is_applied_when_it_is_settled_and_forgotten_by_a_restart() {
        let mut picky = RejectingReplay { rejected: 20, ..RejectingReplay::default() };
        Applier::run(&mut picky, |applier| {
            feed(applier, 0..30);
            applier.restart();
            feed(applier, 50..61);
            applier.settle().unwrap();
            Ok(())
        })
        .unwrap();
        assert_eq!(picky.restarts, 1);
        assert_eq!(picky.applied, (50..61).collect::<Vec<_>>());
    }
}
