//! Cancelled checkpoints, and a checkpoint that could not be written in time.

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use super::*;
use crate::clock::{Clock, ManualClock};
use crate::dump::Extent;
use crate::engine::Engine;
use crate::entry::{DumpHead, Frame, Replay};
use crate::log::Log;
use crate::options::{LogLocation, Options, Storage};
use crate::types::{Command, PutRequest, Revision};
use crate::vfs::{Disk, Faulty, Vfs as _};

struct Empty;

impl Replay for Empty {
    fn restart(&mut self) {}

    fn item(&mut self, _: DumpItem) -> Result<(), String> {
        Err("a new log has no checkpoint".into())
    }

    fn frame(&mut self, _: Frame) -> Result<(), String> {
        Ok(())
    }
}

fn log(dir: &Path) -> Log {
    let (log_dir, checkpoint_dir) = (dir.join("log"), dir.join("checkpoints"));
    let location = LogLocation { log_dir, checkpoint_dir, vfs: Arc::new(Disk) };
    let options = Options::new(Storage::Log(location.clone()));
    Log::open(&options, &location, &mut Empty).expect("a new log")
}

/// A memory store with more keys than one slice, and a clock that stands still.
fn store_with_keys() -> (Engine, Arc<ManualClock>) {
    let clock = Arc::new(ManualClock::new());
    (store_with_keys_by(Arc::<ManualClock>::clone(&clock)), clock)
}

fn store_with_keys_by(clock: Arc<dyn Clock>) -> Engine {
    let mut options = Options::new(Storage::Memory);
    options.clock = clock;
    let engine = Engine::open(options).expect("a memory store opens");
    put_keys(&engine, 0..3_000);
    engine
}

fn put_keys(engine: &Engine, numbers: Range<u32>) {
    for number in numbers {
        let put = PutRequest { key: format!("key{number}").into(), ..PutRequest::default() };
        engine.execute(Command::Put(put)).expect("room for a key");
    }
}

fn request(engine: &Engine, log: &Log) -> CheckpointRequest {
    let core = engine.core();
    let walk = Walk::begin(core, &core.state.read(), Extent::History).expect("no dump is open");
    // This log is unrelated to the store. The test only counts its files.
    let head = DumpHead { sequence: log.durable_sequence(), ..*walk.head() };
    CheckpointRequest { writer: log.begin_checkpoint(head), walk, unfinished: 0 }
}

/// Excludes the checkpoint of the new, empty log.
fn checkpoints(dir: &Path) -> usize {
    std::fs::read_dir(dir.join("checkpoints")).expect("the directory exists").count() - 1
}

#[test]
fn a_checkpoint_of_a_state_that_is_not_replaced_is_made() {
    let dir = tempfile::tempdir().expect("a directory");
    let ((engine, _), log, checkpointer) =
        (store_with_keys(), log(dir.path()), Checkpointer::default());
    checkpointer
        .write(engine.core(), request(&engine, &log))
        .expect("the directory can be created");
    assert_eq!(checkpoints(dir.path()), 1);
}

#[test]
fn the_queued_pieces_of_a_cancelled_checkpoint_are_discarded() {
    let dir = tempfile::tempdir().expect("a directory");
    let ((engine, _), log) = (store_with_keys(), log(dir.path()));
    let CheckpointRequest { mut writer, mut walk, .. } = request(&engine, &log);
    let (slices, coming) = sync_channel(SLICES_WAITING);
    slices
        .send(walk.next(engine.core()).expect("the file can be created"))
        .expect("the receiver exists");
    slices.send(None).expect("the receiver exists");
    assert_eq!(make(&mut writer, coming, &AtomicBool::new(true)).expect("no failure"), None);
    assert_eq!(checkpoints(dir.path()), 0, "the file is created with the first item");
}

#[test]
fn a_checkpoint_in_the_way_of_a_compaction_for_too_long_is_given_up_and_that_is_a_failure() {
    let dir = tempfile::tempdir().expect("a directory");
    let ((engine, clock), log) = (store_with_keys(), log(dir.path()));
    let late = request(&engine, &log);
    clock.advance(Duration::from_secs(61));
    engine.core().pins.wait_until_free(Revision(2_000), &*clock);
    let checkpointer = Checkpointer::default();
    let failure =
        checkpointer.write(engine.core(), late).expect_err("the checkpoint was cancelled");
    assert!(failure.reason().contains("blocked a compaction"), "{}", failure.reason());
    assert_eq!(checkpoints(dir.path()), 0);
}

#[test]
fn closing_waits_for_the_last_checkpoint_up_to_a_limit() {
    let dir = tempfile::tempdir().expect("a directory");
    let ((engine, _), log) = (store_with_keys(), log(dir.path()));
    let (checkpointer, maintenance) = (Checkpointer::default(), log.maintenance());
    let last = request(&engine, &log);
    checkpointer.start_last(CheckpointRequest { writer: last.writer.hurry(), ..last });
    checkpointer.close(Duration::from_millis(1));
    checkpointer.run(engine.core(), &maintenance, References::default());
    assert_eq!(checkpoints(dir.path()), 0, "the checkpoint was not written in time");

    let checkpointer = Checkpointer::default();
    let last = request(&engine, &log);
    checkpointer.start_last(CheckpointRequest { writer: last.writer.hurry(), ..last });
    thread::scope(|scope| {
        scope.spawn(|| checkpointer.run(engine.core(), &maintenance, References::default()));
        checkpointer.close(Duration::from_secs(60));
    });
    assert_eq!(checkpoints(dir.path()), 1);
}

/// Panics when the encoder thread reads the time.
#[derive(Default)]
struct Trap(AtomicBool);

impl Clock for Trap {
    fn monotonic(&self) -> Duration {
        assert!(!self.0.swap(false, Ordering::Relaxed), "trapped");
        Duration::ZERO
    }

    fn wall(&self) -> Duration {
        Duration::ZERO
    }
}

#[test]
fn a_panic_counts_as_a_failure_and_does_not_end_the_thread() {
    let dir = tempfile::tempdir().expect("a directory");
    let clock = Arc::new(Trap::default());
    let (engine, log) = (store_with_keys_by(Arc::<Trap>::clone(&clock)), log(dir.path()));
    let (checkpointer, maintenance) = (Checkpointer::default(), log.maintenance());
    let last = request(&engine, &log);
    checkpointer.start_last(CheckpointRequest { writer: last.writer.hurry(), ..last });
    clock.0.store(true, Ordering::Relaxed);
    thread::scope(|scope| {
        scope.spawn(|| checkpointer.run(engine.core(), &maintenance, References::default()));
        checkpointer.close(Duration::from_secs(600));
    });
    let (count, reason) = checkpointer.failures();
    assert_eq!(count, 1);
    assert_eq!(reason.as_deref(), Some("the storage thread panicked: trapped"));
    assert_eq!(checkpoints(dir.path()), 0);
}

#[test]
fn a_state_with_an_interrupted_change_cannot_be_dumped() {
    let disk = Faulty::new(7);
    let location = LogLocation {
        log_dir: "/log".into(),
        checkpoint_dir: "/checkpoints".into(),
        vfs: Arc::new(disk.clone()),
    };
    let mut options = Options::new(Storage::Log(location));
    options.checkpoint_entries_min = 1;
    options.checkpoint_bytes_min = 1;
    let engine = Engine::open(options.clone()).expect("a new store");
    put_keys(&engine, 0..3_000);
    engine.close();
    // Too little log for a regular checkpoint, but enough for a final one.
    let engine = Engine::open(options.clone()).expect("the store was closed");
    put_keys(&engine, 3_000..3_600);
    let before = newest_checkpoint(&disk);
    let core = engine.core();
    let mut walk =
        Walk::begin(core, &core.state.read(), Extent::History).expect("the checkpoint is complete");
    assert!(walk.next(core).is_ok());
    let change = || core.state.write().change(|_| panic!("as during a compaction"));
    catch_unwind(AssertUnwindSafe(change)).expect_err("the thread panics");
    core.state.write().change(|_| ());
    assert_eq!(walk.next(core), Err(WalkEnd::HalfDone));
    assert!(matches!(engine.dump(true), Err(Error::DumpLost { .. })));

    core.queue.reject(Error::Latched { reason: "a panic".into() });
    drop(walk);
    engine.close();
    assert_eq!(newest_checkpoint(&disk), before);
    let engine = Engine::open(options).expect("the log has everything");
    assert_eq!(engine.revision(), Revision(3_601));
}

fn newest_checkpoint(disk: &Faulty) -> Option<String> {
    let names = disk.list(Path::new("/checkpoints")).expect("the directory exists");
    names.into_iter().filter(|name| name.ends_with(".checkpoint")).max()
}
