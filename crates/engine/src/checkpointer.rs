//! The storage thread. It keeps the log short: checkpoints and log maintenance.
//!
//! A checkpoint is a dump of one published revision, read while writes continue
//! ([`crate::dump::Walk`]). The storage thread reads and takes the state's lock for one slice at a
//! time. A second thread encodes and writes the file. It takes no lock and runs at low priority.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use crate::dump::{Walk, WalkEnd};
use crate::entry::DumpItem;
use crate::error::{Error, IoFailure, Named as _, describe_panic};
use crate::log::{CheckpointWriter, Maintenance};
use crate::store::Core;
use crate::thread_priority::lower_priority;
use crate::values::{self, References, Usage};

/// Interval of the log's housekeeping.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);

/// Slices that wait for the encoder.
const SLICES_WAITING: usize = 2;

/// The next items for the encoder, or `None` after the last. If the channel closes before `None`,
/// the encoder discards the file.
type Slice = Option<Vec<DumpItem>>;

/// The queue of checkpoint requests for the storage thread.
#[derive(Debug, Default)]
pub(crate) struct Checkpointer {
    inner: Mutex<Inner>,
    changed: Condvar,
    /// Stops the current checkpoint. Written with the lock held.
    cancelled: AtomicBool,
}

#[derive(Debug, Default)]
struct Inner {
    waiting: Option<CheckpointRequest>,
    /// The final checkpoint is queued or in progress.
    is_ending: bool,
    is_closed: bool,
    failures: u64,
    failure: Option<Arc<str>>,
}

/// A checkpoint to write, with the walk over its state.
#[derive(Debug)]
pub(crate) struct CheckpointRequest {
    pub(crate) writer: CheckpointWriter,
    pub(crate) walk: Walk,
    /// The number of the value file that was written when the walk began.
    pub(crate) unfinished: u32,
}

impl Checkpointer {
    /// Requests a checkpoint of the state that is published now. Called by the writer between two
    /// groups.
    pub(crate) fn start(&self, request: CheckpointRequest) {
        self.inner.lock().waiting = Some(request);
        self.changed.notify_all();
    }

    /// Requests the final checkpoint and cancels the current one. Called by the writer after the
    /// last group.
    pub(crate) fn start_last(&self, request: CheckpointRequest) {
        let mut inner = self.inner.lock();
        self.cancelled.store(true, Ordering::Relaxed);
        inner.is_ending = true;
        inner.waiting = Some(request);
        self.changed.notify_all();
    }

    /// The number of failures, and the reason for the last one. A failure costs disk space, not
    /// data.
    pub(crate) fn failures(&self) -> (u64, Option<Arc<str>>) {
        let inner = self.inner.lock();
        (inner.failures, inner.failure.clone())
    }

    /// Adds to [`Checkpointer::failures`].
    pub(crate) fn note_failure(&self, reason: Arc<str>) {
        let mut inner = self.inner.lock();
        inner.failures += 1;
        inner.failure = Some(reason);
    }

    /// Cancels the current checkpoint, because the state is being replaced.
    pub(crate) fn forget(&self) {
        let _inner = self.inner.lock();
        self.cancelled.store(true, Ordering::Relaxed);
    }

    /// Waits for the final checkpoint, up to `patience`, and cancels any other.
    pub(crate) fn close(&self, patience: Duration) {
        let mut inner = self.inner.lock();
        self.changed.wait_while_for(&mut inner, |inner| inner.is_ending, patience);
        inner.is_closed = true;
        self.cancelled.store(true, Ordering::Relaxed);
        self.changed.notify_all();
    }

    /// The main loop of the storage thread.
    pub(crate) fn run(&self, core: &Core, maintenance: &Maintenance, mut references: References) {
        references.read_unknown(core, maintenance);
        let mut inner = self.inner.lock();
        while !inner.is_closed {
            let Some(request) = inner.waiting.take() else {
                drop(inner);
                if let Err(lost) = maintenance.check_locks() {
                    core.queue.reject(Error::Latched { reason: lost.reason() });
                }
                let has_more = self.try_to(|| maintenance.run()) && maintenance.has_more();
                self.try_to(|| references.remove_unused(core, &maintenance.checkpoints()));
                inner = self.inner.lock();
                if inner.waiting.is_none() && !inner.is_closed && !has_more {
                    self.changed.wait_for(&mut inner, MAINTENANCE_INTERVAL);
                }
                continue;
            };
            self.cancelled.store(false, Ordering::Relaxed);
            let is_last = inner.is_ending;
            drop(inner);
            let unfinished = request.unfinished;
            self.try_to(|| {
                let Some((sequence, usage)) = self.write(core, request)? else { return Ok(()) };
                references.insert(sequence, usage);
                references.reclaim(core, &maintenance.checkpoints(), unfinished)
            });
            // Another checkpoint may already be due, and no write may follow that would start it.
            core.queue.nudge();
            inner = self.inner.lock();
            if is_last {
                inner.is_ending = false;
                self.changed.notify_all();
            }
        }
        // An abandoned request must not keep the log's files open.
        inner.waiting = None;
    }

    /// Runs a task and returns whether it succeeded. A panic counts as a failure: this thread does
    /// not change the state and has other tasks.
    fn try_to(&self, work: impl FnOnce() -> Result<(), IoFailure>) -> bool {
        let reason = match catch_unwind(AssertUnwindSafe(work)) {
            Ok(Ok(())) => return true,
            Ok(Err(failure)) => failure.reason(),
            Err(panic) => describe_panic("storage thread", &*panic),
        };
        self.note_failure(reason);
        false
    }

    /// Writes one checkpoint. Leaves no file when it is cancelled. Otherwise returns its sequence
    /// number and the value files that it needs.
    fn write(
        &self,
        core: &Core,
        request: CheckpointRequest,
    ) -> Result<Option<(u64, Usage)>, IoFailure> {
        let CheckpointRequest { mut writer, walk, .. } = request;
        let sequence = walk.head().sequence;
        writer.begin()?;
        let path = writer.path();
        let made = thread::scope(|scope| {
            let (slices, coming) = sync_channel(SLICES_WAITING);
            let making = thread::Builder::new().name("decube-encode".into());
            let making = making.spawn_scoped(scope, || make(&mut writer, coming, &self.cancelled));
            let making = making.named("write", &path)?;
            let read = self.read(core, walk, &slices);
            drop(slices);
            let made = making.join().unwrap_or_else(|panic| resume_unwind(panic))?;
            let usage = read.map_err(io::Error::other).named("read the state for", &path)?;
            Ok(made.map(|bytes| (bytes, usage)))
        });
        let Some((bytes, usage)) = made? else { return Ok(None) };
        values::sync(core)?;
        writer.put_in_place(bytes)?;
        Ok(Some((sequence, usage)))
    }

    /// Sends the slices of a walk to the encoder, then drops the walk, because compactions wait for
    /// it. Returns the used part of the value files, or an error if a compaction could not wait.
    fn read(
        &self,
        core: &Core,
        mut walk: Walk,
        slices: &SyncSender<Slice>,
    ) -> Result<Usage, WalkEnd> {
        let mut usage = Usage::default();
        loop {
            let slice = match walk.next(core).inspect_err(|_| self.forget()) {
                Err(WalkEnd::Replaced) => return Ok(usage),
                slice => slice?,
            };
            for item in slice.iter().flatten() {
                if let DumpItem::Record(record) = item {
                    usage.add(record);
                }
            }
            let ends = slice.is_none();
            if slices.send(slice).is_err() || ends || self.cancelled.load(Ordering::Relaxed) {
                return Ok(usage);
            }
        }
    }
}

/// Encodes and writes the items. Returns the file's length, or `None` if it was cancelled.
fn make(
    writer: &mut CheckpointWriter,
    coming: Receiver<Slice>,
    cancelled: &AtomicBool,
) -> Result<Option<u64>, IoFailure> {
    if writer.is_throttled() {
        lower_priority();
    }
    for slice in coming {
        let Some(items) = slice else { return writer.complete(cancelled) };
        for item in &items {
            if cancelled.load(Ordering::Relaxed) {
                return Ok(None);
            }
            writer.push(item)?;
        }
    }
    Ok(None)
}

#[cfg(test)]
#[path = "checkpointer_tests.rs"]
mod tests;
