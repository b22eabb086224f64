use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::segment::ZERO_FILL_COMMIT_BYTES_MAX;
use super::{Log, LogBefore};
use crate::clock::ManualClock;
use crate::entry::{DumpHead, DumpItem, Entry, Frame, Replay};
use crate::error::OpenError;
use crate::format::header;
use crate::options::{LogLocation, Options, Storage};
use crate::record::{Record, Version};
use crate::types::{LeaseId, Revision};
use crate::vfs::{Crash, Disk, Faulty, Vfs};

/// Counts the replayed frames.
#[derive(Debug, Default)]
struct Count(u64);

impl Replay for Count {
    fn restart(&mut self) {
        self.0 = 0;
    }

    fn item(&mut self, _: DumpItem) -> Result<(), String> {
        Ok(())
    }

    fn frame(&mut self, frame: Frame) -> Result<(), String> {
        self.0 += 1;
        if frame.term == 1 { Ok(()) } else { Err("another term".into()) }
    }
}

fn open(vfs: Arc<dyn Vfs>, dir: &Path) -> Result<Log, OpenError> {
    let location = LogLocation { log_dir: dir.join("l"), checkpoint_dir: dir.join("c"), vfs };
    let mut options = Options::new(Storage::Log(location.clone()));
    options.segment_bytes = 1 << 16;
    Log::open(&options, &location, &mut Count::default())
}

fn put(revision: i64, value: &[u8]) -> Entry {
    let revision = Revision(revision);
    let record = Record::put(&Version {
        key: b"key",
        value,
        create_revision: revision,
        mod_revision: revision,
        sub_revision: 0,
        version: 1,
        lease: LeaseId(9),
    });
    Entry::Write { revision, records: vec![record, Record::tombstone(b"gone", revision, 1)] }
}

fn commit(log: &mut Log, entry: &Entry) -> u64 {
    log.append(entry, Duration::from_secs(1)).unwrap();
    log.commit().unwrap()
}

fn checkpoint(log: &Log) {
    checkpoint_of(log, None);
}

fn checkpoint_of(log: &Log, record: Option<Record>) {
    let head = DumpHead {
        sequence: log.durable_sequence(),
        term: 1,
        revision: Revision(2),
        compact_revision: Revision(-1),
    };
    let mut writer = log.begin_checkpoint(head);
    if let Some(record) = record {
        writer.push(&DumpItem::Record(record)).unwrap();
    }
    writer.finish().unwrap();
}

#[test]
fn a_store_on_the_real_disk_comes_back_and_keeps_its_identity() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = open(Arc::new(Disk), dir.path()).unwrap();
    let ids = log.ids();
    assert!(ids.cluster_id != 0 && ids.member_id != 0);
    for round in 0..3 {
        assert_eq!(commit(&mut log, &put(round * 2 + 2, b"one")), round.unsigned_abs() * 2 + 1);
        log.maintenance().run().unwrap();
        commit(&mut log, &put(round * 2 + 3, &vec![7; 70_000]));
        checkpoint(&log);
        if round == 1 {
            log.close().unwrap();
        } else {
            drop(log);
        }
        log = open(Arc::new(Disk), dir.path()).unwrap();
        assert_eq!(log.ids(), ids);
        assert_eq!(log.recovered().sequence, round.unsigned_abs() * 2 + 2);
    }
}

#[test]
fn maintenance_takes_the_room_for_the_next_segment_from_the_expired_ones() {
    let disk = Faulty::new(1);
    let clock = Arc::new(ManualClock::new());
    let dir = Path::new("/d").to_owned();
    let vfs: Arc<dyn Vfs> = Arc::new(disk.clone());
    let location = LogLocation { log_dir: dir.clone(), checkpoint_dir: dir, vfs };
    let mut options = Options::new(Storage::Log(location.clone()));
    options.segment_bytes = 1 << 16;
    options.clock = Arc::<ManualClock>::clone(&clock);
    let mut log = Log::open(&options, &location, &mut Count::default()).unwrap();
    for revision in 2..5 {
        commit(&mut log, &put(revision, &vec![7; 40_000]));
    }
    checkpoint(&log);
    disk.set_capacity(disk.files().iter().map(|(_, bytes)| bytes).sum());
    assert!(log.maintenance().run().is_err(), "nothing is expired yet, and the disk is full");
    clock.advance(options.log_retention * 2);
    log.maintenance().run().unwrap();
}

/// Opens a log with segments of 64 KiB in `/`.
fn open_with(disk: &Faulty, set: impl FnOnce(&mut Options)) -> Log {
    let dir = Path::new("/").to_owned();
    let location =
        LogLocation { log_dir: dir.clone(), checkpoint_dir: dir, vfs: Arc::new(disk.clone()) };
    let mut options = Options::new(Storage::Log(location.clone()));
    options.segment_bytes = 1 << 16;
    set(&mut options);
    Log::open(&options, &location, &mut Count::default()).unwrap()
}

fn files_ending(disk: &Faulty, suffix: &str) -> usize {
    disk.files().iter().filter(|(path, _)| path.to_string_lossy().ends_with(suffix)).count()
}

#[test]
fn small_commits_share_a_zero_fill_that_stays_within_the_segment() {
    const SEGMENT_BYTES: u64 = 900_000;
    let disk = Faulty::new(1);
    let mut log = open_with(&disk, |options| options.segment_bytes = SEGMENT_BYTES);
    let mut zero_fills = |commits: usize, bytes: usize| {
        let before = disk.calls();
        for _ in 0..commits {
            let revision = i64::try_from(log.durable_sequence()).unwrap() + 2;
            commit(&mut log, &put(revision, &vec![7; bytes]));
        }
        let calls = (before + 1..=disk.calls()).map(|call| disk.describe(call));
        calls.filter(|call| call.starts_with("write")).count() - commits
    };
    assert_eq!(zero_fills(2, ZERO_FILL_COMMIT_BYTES_MAX), 0);
    assert_eq!(zero_fills(70, 10_000), 3);
    let mut segments = disk.files();
    segments.retain(|(path, _)| path.extension().is_some_and(|extension| extension == "log"));
    assert!(matches!(segments[..], [(_, SEGMENT_BYTES)]), "{segments:?}");
    assert_eq!(open_with(&disk.crash(Crash::PowerLost), |_| ()).recovered().sequence, 72);
}

#[test]
fn as_many_checkpoints_and_covered_segments_are_kept_as_asked_for() {
    for (kept, segments_max, segments) in [(1, Some(0), 1), (3, Some(2), 3), (2, None, 6)] {
        let disk = Faulty::new(1);
        let mut log = open_with(&disk, |options| {
            options.checkpoints_kept = kept;
            options.covered_segments_max = segments_max;
        });
        for revision in 2..8 {
            commit(&mut log, &put(revision, &vec![7; 40_000]));
            checkpoint(&log);
        }
        assert_eq!(files_ending(&disk, ".checkpoint"), kept);
        assert_eq!(files_ending(&disk, ".log"), segments, "the active one, and those covered");
    }
}

#[test]
fn a_checkpoint_is_due_when_there_is_as_much_log_as_it_will_be_long() {
    let disk = Faulty::new(1);
    let mut log = open_with(&disk, |options| {
        options.checkpoint_bytes_min = 10_000;
        options.checkpoint_entries_min = 0;
    });
    let entry = put(2, &vec![7; 100_000]);
    commit(&mut log, &entry);
    let Entry::Write { records, .. } = entry else { panic!("the entry is a write") };
    checkpoint_of(&log, records.into_iter().next());
    commit(&mut log, &put(3, &vec![7; 50_000]));
    assert!(!log.checkpoint_due(100_000));
    assert!(log.checkpoint_due(40_000), "a compaction made the state smaller");
    checkpoint(&log);
    commit(&mut log, &put(4, &vec![7; 5_000]));
    assert!(!log.checkpoint_due(100), "there is a minimum length");
}

#[test]
fn a_checkpoint_waits_for_entries_up_to_a_limit() {
    let limits = |options: &mut Options| {
        options.checkpoint_bytes_min = 10_000;
        options.checkpoint_entries_min = 5;
    };
    let disk = Faulty::new(1);
    let mut log = open_with(&disk, limits);
    let due_after = |log: &mut Log, bytes: usize| {
        let first = log.durable_sequence() + 1;
        (first..first + 9).find(|sequence| {
            commit(log, &put(i64::try_from(*sequence).unwrap() + 1, &vec![7; bytes]));
            log.checkpoint_due(u64::MAX)
        })
    };
    assert_eq!(due_after(&mut log, 4_000), Some(5), "three entries are long enough, but too few");
    checkpoint(&log);
    assert_eq!(due_after(&mut log, 30_000), Some(7), "four times the length is enough");
    checkpoint(&log);
    drop(log);
    let mut log = open_with(&disk, limits);
    assert_eq!(due_after(&mut log, 4_000), Some(12), "the count continues after a restart");
}

#[test]
fn a_store_in_use_is_rejected_with_the_pid_of_its_user() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(Arc::new(Disk), dir.path()).unwrap();
    let rejected = open(Arc::new(Disk), dir.path());
    let pid = std::process::id();
    assert!(matches!(rejected, Err(OpenError::Locked { pid: found, .. }) if found == pid));
    let maintenance = log.maintenance();
    log.close().unwrap();
    assert!(open(Arc::new(Disk), dir.path()).is_err(), "the maintenance handle keeps the lock");
    drop(maintenance);
    open(Arc::new(Disk), dir.path()).unwrap();
}

#[test]
fn a_newer_format_of_any_file_is_rejected_with_both_versions() {
    let disk = Faulty::new(1);
    let mut log = open(Arc::new(disk.clone()), Path::new("/")).unwrap();
    commit(&mut log, &put(2, b"x"));
    checkpoint(&log);
    log.close().unwrap();
    let files = disk.files().into_iter().filter(|(path, _)| !path.ends_with("lock"));
    let mut count = 0;
    for (newer, _) in files {
        let found = disk.crash(Crash::Process);
        header::raise_version(&*found.open(&newer).unwrap());
        let rejected = open(Arc::new(found), Path::new("/")).unwrap_err();
        let OpenError::NewerFormat { path, found: 4, supported: 3 } = rejected else {
            panic!("{rejected:?}");
        };
        assert_eq!(path, newer);
        count += 1;
    }
    assert_eq!(count, 3, "a segment, a checkpoint and the file `identity`");
}

#[test]
fn files_of_two_stores_are_not_mixed() {
    let (one, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    for dir in [&one, &other] {
        let mut log = open(Arc::new(Disk), dir.path()).unwrap();
        commit(&mut log, &put(2, b"x"));
        checkpoint(&log);
        log.close().unwrap();
    }
    std::fs::remove_dir_all(one.path().join("c")).unwrap();
    std::fs::rename(other.path().join("c"), one.path().join("c")).unwrap();
    let rejected = open(Arc::new(Disk), one.path()).unwrap_err();
    assert!(rejected.to_string().contains("belongs to another store"), "{rejected}");
}

#[test]
fn a_missing_log_or_identity_is_rejected_instead_of_created() {
    for missing in ["l/00000000000000000001.log", "l/identity"] {
        let disk = Faulty::new(1);
        let mut log = open(Arc::new(disk.clone()), Path::new("/")).unwrap();
        commit(&mut log, &put(2, b"x"));
        log.close().unwrap();
        disk.remove(&Path::new("/").join(missing)).unwrap();
        let rejected = open(Arc::new(disk), Path::new("/")).unwrap_err();
        let OpenError::Corrupt { path, .. } = rejected else { panic!("{rejected:?}") };
        assert_eq!(path, Path::new("/").join(missing));
    }
}

#[test]
fn a_checkpoint_of_a_state_that_was_replaced_is_thrown_away() {
    let disk = Faulty::new(1);
    let mut log = open_with(&disk, |_| {});
    commit(&mut log, &put(2, b"x"));
    let of_old = DumpHead { sequence: 1, term: 1, ..DumpHead::default() };
    let writer = log.begin_checkpoint(of_old);
    let new = DumpHead { sequence: 100, term: 1, revision: Revision(9), ..DumpHead::default() };
    let mut dump = log.journal().begin_install(&new).unwrap().unwrap();
    dump.finish().unwrap();
    log.install(dump, log.ids(), &new, LogBefore::Removed).unwrap();
    writer.finish().unwrap();
    let names = disk.files().into_iter().map(|(path, _)| path.display().to_string());
    let names: Vec<_> = names.filter(|name| !name.contains("spare")).collect();
    let expected = ["/00000000000000000100.checkpoint", "/00000000000000000101.log", "/identity"];
    assert_eq!(names, [&expected[..], &["/lock"]].concat());
    assert_eq!(commit(&mut log, &put(10, b"y")), 101);
}
