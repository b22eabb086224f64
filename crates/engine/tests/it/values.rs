//! Values in files: reading them, moving them, and removing what is unused.

use std::path::PathBuf;
use std::sync::Arc;

use decube_engine::vfs::{Crash, Faulty, Vfs as _};
use decube_engine::{
    Command, Engine, Error, LogLocation, Notify, Operation, Options, Outcome, RangeRequest,
    Revision, SortTarget, Storage, WatchItem, WatchRequest,
};

use crate::support::{self, delete, get, put, put_request, range_to, txn, wait_until};

const DIR: &str = "/store";

fn location(disk: &Faulty) -> LogLocation {
    let dir = PathBuf::from(DIR);
    LogLocation { log_dir: dir.clone(), checkpoint_dir: dir, vfs: Arc::new(disk.clone()) }
}

fn open(storage: Storage) -> Engine {
    let mut options = Options::new(storage);
    options.segment_bytes = 4_096;
    options.checkpoint_bytes_min = 8_192;
    Engine::open(options).unwrap()
}

/// A value of 200 bytes that nothing else has.
fn value(number: usize) -> String {
    format!("{number:0200}")
}

/// The value files, with the total of their lengths.
fn files(disk: &Faulty) -> (Vec<String>, u64) {
    let names = disk.list(&PathBuf::from(DIR)).unwrap();
    let names: Vec<_> = names.into_iter().filter(|name| name.ends_with(".values")).collect();
    // A file may be removed at this moment.
    let file = |name: &String| disk.open(&PathBuf::from(DIR).join(name)).ok();
    let bytes = names.iter().filter_map(file).map(|file| file.len().unwrap()).sum();
    (names, bytes)
}

fn check(engine: &Engine, keys: usize, writes: usize) {
    for key in 0..keys {
        let record = get(engine, &format!("key-{key:04}"), 0).unwrap();
        let last = (0..writes).rev().find(|write| write % keys == key).unwrap();
        assert_eq!(record.value(), value(last).as_bytes());
    }
    let request =
        RangeRequest { range: range_to("key-", "key.").into_range(), ..Default::default() };
    let all = engine.range(&request).unwrap().records;
    assert_eq!(all.len(), keys);
    let by_value = RangeRequest { sort_target: SortTarget::Value, ..request };
    let mut sorted = all;
    sorted.sort_by(|a, b| a.value().cmp(b.value()));
    assert_eq!(engine.range(&by_value).unwrap().records, sorted);
}

#[test]
fn either_engine_opens_what_the_other_wrote() {
    let mut disk = Faulty::new(1);
    let (keys, mut writes) = (100, 0);
    for turn in 0..8 {
        let dirs = location(&disk);
        let engine = open(if turn % 3 == 2 { Storage::Log(dirs) } else { Storage::Disk(dirs) });
        if writes > 0 {
            check(&engine, keys, writes);
        }
        for write in writes..writes + 150 {
            put(&engine, &format!("key-{:04}", write % keys), &value(write));
        }
        writes += 150;
        check(&engine, keys, writes);
        if turn % 2 == 0 {
            engine.close();
        }
        disk = disk.crash(Crash::Process);
        engine.close();
    }
}

#[test]
fn files_shrink_after_compactions() {
    let disk = Faulty::new(1);
    let engine = open(Storage::Disk(location(&disk)));
    let (keys, writes) = (40, 4_000);
    // Some keys are written once, so that every file keeps something that must move.
    for write in 0..writes {
        put(&engine, &format!("key-{:04}", write % keys), &value(write));
        if write % 100 == 0 {
            put(&engine, &format!("rare-{write}"), &value(write));
        }
        if write % 500 == 499 {
            engine.execute(Command::Compact(engine.revision())).unwrap();
        }
    }
    let kept_bytes = engine.status().db_size_bytes;
    wait_until(|| {
        put(&engine, "key-0000", &value(writes - keys));
        engine.execute(Command::Compact(engine.revision())).unwrap();
        files(&disk).1 < 5 * kept_bytes
    });
    check(&engine, keys, writes);
    for write in (0..writes).step_by(100) {
        let rare = get(&engine, &format!("rare-{write}"), 0).unwrap();
        assert_eq!(rare.value(), value(write).as_bytes());
    }
    engine.close();
    let engine = open(Storage::Disk(location(&disk)));
    check(&engine, keys, writes);
    assert_eq!(get(&engine, "rare-0", 0).unwrap().value(), value(0).as_bytes());
}

/// The space of deleted keys was freed only after as many bytes had been written again.
#[test]
fn files_shrink_soon_after_most_keys_are_deleted() {
    let disk = Faulty::new(1);
    let mut options = Options::new(Storage::Disk(location(&disk)));
    (options.segment_bytes, options.checkpoint_bytes_min) = (4_096, 100_000);
    let engine = Engine::open(options).unwrap();
    for key in 0..1_000 {
        put(&engine, &format!("key-{key:04}"), &value(key));
    }
    for key in 10..1_000 {
        delete(&engine, &format!("key-{key:04}"));
    }
    engine.execute(Command::Compact(engine.revision())).unwrap();
    let mut writes = 0..100;
    let mut checkpoints = Vec::new();
    wait_until(|| {
        // One write after each checkpoint: far too few for another one to be due.
        let mut names = disk.list(&PathBuf::from(DIR)).unwrap();
        names.retain(|name| name.ends_with(".checkpoint"));
        if names != std::mem::replace(&mut checkpoints, names.clone()) && writes.next().is_some() {
            put(&engine, "other", "1");
        }
        files(&disk).1 < 30_000
    });
    check(&engine, 10, 10);
    engine.close();
}

#[test]
fn the_engine_log_soon_needs_no_value_files() {
    let disk = Faulty::new(1);
    let engine = open(Storage::Disk(location(&disk)));
    for write in 0..200 {
        put(&engine, &format!("key-{:04}", write % 50), &value(write));
    }
    engine.close();
    let engine = open(Storage::Log(location(&disk)));
    wait_until(|| files(&disk).0.is_empty());
    check(&engine, 50, 200);
    engine.close();
    check(&open(Storage::Log(location(&disk))), 50, 200);
}

/// Each start wrote the end of the log to a new file, and none was removed before two checkpoints.
#[test]
fn restarts_leave_no_files_behind() {
    let disk = Faulty::new(1);
    let engine = open(Storage::Disk(location(&disk)));
    let mut writes = 0;
    wait_until(|| {
        put(&engine, &format!("key-{:04}", writes % 10), &value(writes));
        writes += 1;
        let names = disk.list(&PathBuf::from(DIR)).unwrap();
        names.iter().filter(|name| name.ends_with(".checkpoint")).count() > 1
    });
    engine.close();
    let reopen = || Engine::open(Options::new(Storage::Disk(location(&disk)))).unwrap();
    let engine = reopen();
    put(&engine, "only-in-the-log", &value(0));
    engine.close();
    let count = files(&disk).0.len();
    for _ in 0..5 {
        let engine = reopen();
        wait_until(|| files(&disk).0.len() <= count);
        check(&engine, 10, writes);
        engine.close();
    }
}

/// Reserves enough for all writes of a test.
const LARGE_SEGMENT_BYTES: u64 = 4 << 20;

fn open_with_large_segments(disk: &Faulty) -> Engine {
    let mut options = Options::new(Storage::Disk(location(disk)));
    options.segment_bytes = LARGE_SEGMENT_BYTES;
    Engine::open(options).unwrap()
}

/// Another thread reserves it.
fn wait_for_next_segment(disk: &Faulty) {
    wait_until(|| {
        disk.files().iter().filter(|(_, bytes)| *bytes == LARGE_SEGMENT_BYTES).count() == 2
    });
}

fn used_bytes(disk: &Faulty) -> u64 {
    disk.files().iter().map(|(_, bytes)| bytes).sum()
}

/// The log had reserved its space, but the first value stopped the store and prevented its start.
#[test]
fn values_stay_in_memory_while_the_disk_is_full() {
    let disk = Faulty::new(1);
    let write = |engine: &Engine, writes: std::ops::Range<usize>| {
        for write in writes {
            put(engine, &format!("key-{:04}", write % 50), &value(write));
        }
    };
    let engine = open_with_large_segments(&disk);
    write(&engine, 0..100);
    wait_for_next_segment(&disk);
    disk.set_capacity(used_bytes(&disk) + 1_000);
    write(&engine, 100..200);
    check(&engine, 50, 200);
    assert!(engine.status().storage_failures > 0);
    let hash = engine.hash_kv(Revision(201)).unwrap();

    let disk = disk.crash(Crash::Process);
    engine.close();
    // A start removes the file, which no checkpoint needs.
    disk.set_capacity(used_bytes(&disk) - files(&disk).1);
    let engine = open_with_large_segments(&disk);
    check(&engine, 50, 200);
    assert_eq!(engine.hash_kv(Revision(201)).unwrap(), hash);
    assert_eq!(get(&engine, "key-0000", 2).unwrap().value(), value(0).as_bytes());

    disk.set_capacity(u64::MAX);
    write(&engine, 200..6_000);
    assert!(files(&disk).1 > 0);
    check(&engine, 50, 6_000);
    engine.close();
    check(&open_with_large_segments(&disk), 50, 6_000);
}

/// A start freed the prepared segment first, and the replayed values took its space.
#[test]
fn a_start_on_a_full_disk_keeps_the_space_of_the_next_segment() {
    let disk = Faulty::new(1);
    let engine = open_with_large_segments(&disk);
    wait_for_next_segment(&disk);
    disk.set_capacity(used_bytes(&disk));
    let large = "x".repeat(600_000);
    for key in ["a", "b", "c"] {
        put(&engine, key, &large);
    }
    engine.close();
    let engine = open_with_large_segments(&disk);
    put(&engine, "d", &large);
    assert_eq!(get(&engine, "a", 0).unwrap().value(), large.as_bytes());
}

struct NoopNotifier;

impl Notify for NoopNotifier {
    fn notify(&self) {}
}

#[test]
fn transactions_and_watches_see_values_in_files() {
    let disk = Faulty::new(1);
    put(&open(Storage::Disk(location(&disk))), "a", &value(1));
    let disk = disk.crash(Crash::Process);
    // After the restart nothing is in memory.
    let engine = open(Storage::Disk(location(&disk)));
    let stream = engine.watch_stream(Arc::new(NoopNotifier)).unwrap();
    let range = range_to("a", "b").into_range();
    let request = WatchRequest { range, prev_kv: true, ..Default::default() };
    stream.create(request).unwrap();
    let again = decube_engine::PutRequest { ignore_value: true, ..put_request("a", "") };
    let put = decube_engine::PutRequest { prev_kv: true, ..put_request("b", &value(3)) };
    let outcome =
        engine.execute(Command::Txn(txn(&[], vec![Operation::Put(again), Operation::Put(put)])));
    assert!(matches!(outcome, Ok(Outcome::Txn(_))), "{outcome:?}");
    assert_eq!(get(&engine, "a", 0).unwrap().value(), value(1).as_bytes());
    wait_until(|| {
        let items = stream.take(usize::MAX);
        items.iter().any(|item| match item {
            WatchItem::Events { events, .. } => {
                let event = events.iter().next().unwrap();
                assert_eq!(event.record.value(), value(1).as_bytes());
                assert_eq!(event.previous.as_ref().unwrap().value(), value(1).as_bytes());
                true
            }
            _ => false,
        })
    });
    assert_eq!(delete(&engine, "a").0, 1);
}

#[test]
fn a_damaged_value_fails_only_its_own_reads() {
    let disk = Faulty::new(1);
    let engine = open(Storage::Disk(location(&disk)));
    for number in 0..200 {
        put(&engine, &format!("key-{number}"), &value(number));
    }
    wait_until(|| {
        disk.list(&PathBuf::from(DIR)).unwrap().iter().any(|f| f.ends_with(".checkpoint"))
    });
    engine.close();
    let (names, _) = files(&disk);
    let file = disk.open(&PathBuf::from(DIR).join(&names[0])).unwrap();
    file.write_all_at(150, b"x").unwrap();
    let engine = open(Storage::Disk(location(&disk)));
    let request = support::range_request("key-0");
    let rejected = engine.range(&request).unwrap_err();
    assert!(matches!(&rejected, Error::Unreadable { reason } if reason.contains("damaged")));
    assert_eq!(get(&engine, "key-1", 0).unwrap().value(), value(1).as_bytes());
    let stream = engine.watch_stream(Arc::new(NoopNotifier)).unwrap();
    let range = support::range("key-0").into_range();
    stream.create(WatchRequest { range, prev_kv: true, ..Default::default() }).unwrap();
    let returned = decube_engine::PutRequest { prev_kv: true, ..put_request("key-0", "no") };
    let rejected = engine.execute(Command::Put(returned)).unwrap_err();
    assert!(matches!(rejected, Error::Unreadable { .. }));
    put(&engine, "key-0", "repaired");
    // The watcher wants the damaged value too. Others and the writer continue.
    wait_until(|| stream.take(usize::MAX).iter().any(|i| matches!(i, WatchItem::Latched { .. })));
    assert_eq!(put(&engine, "key-0", "again"), engine.revision().0);
    assert_eq!(engine.revision(), Revision(203));
}
