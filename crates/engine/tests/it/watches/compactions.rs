//! Watchers while others write and compact, also slow ones.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use decube_engine::{
    Command, Engine, Notify, Operation, Options, Outcome, Revision, Storage, WatchItem,
    WatchRequest,
};
use parking_lot::{Condvar, Mutex};

use crate::support::{delete, engine, put, put_request, range, range_to, txn};
use crate::watches::client::{ALL, Client, shown};

#[test]
fn a_watcher_from_the_next_revision_misses_nothing_that_is_published_while_it_is_made() {
    let engine = engine();
    let writing = AtomicBool::new(true);
    thread::scope(|scope| {
        let write = || {
            while writing.load(Ordering::Relaxed) {
                put(&engine, "key", "value");
            }
        };
        (0..2).for_each(|_| drop(scope.spawn(write)));
        // Keeps the hub busy, whose lock a new watcher needs.
        let (busy, client) = (Client::of(&engine), Client::of(&engine));
        busy.watch(range_to("\0", "\0").into_range(), 0);
        for _ in 0..2_000 {
            let next = engine.revision().0 + 1;
            let id = client.watch(range_to("\0", "\0").into_range(), next);
            let first = client.events(1).swap_remove(0).1.record.mod_revision();
            client.stream.cancel(id);
            while !client.stream.take(ALL).is_empty() {}
            if first.0 != next {
                writing.store(false, Ordering::Relaxed);
                panic!("the first event has revision {}, not {next}", first.0);
            }
            drop(busy.stream.take(ALL));
        }
        writing.store(false, Ordering::Relaxed);
    });
}

#[test]
fn a_watch_below_the_compaction_ends_and_one_exactly_there_works() {
    let engine = engine();
    put(&engine, "a", "1");
    delete(&engine, "a");
    put(&engine, "b", "1");
    engine.execute(Command::Compact(Revision(3))).unwrap();
    let client = Client::of(&engine);
    let below = client.watch(range("a").into_range(), 2);
    assert_eq!(
        client.take(ALL),
        [WatchItem::Compacted { id: below, compact_revision: Revision(3) }]
    );
    client.stream.request_progress(None);
    let at = client.watch(range("a").into_range(), 3);
    assert_eq!(shown(&client.events(1)), [format!("{} a@3 - was none", at.0)]);
    assert!(client.stream.cancel(below));
    assert!(!client.stream.cancel(below));
}

/// A consumer with a tiny queue reads small pieces, while another thread writes and a third one
/// compacts the history that everyone has read.
#[test]
fn a_slow_consumer_gets_every_event_exactly_once() {
    const WRITES: i64 = 20_000;
    let mut options = Options::new(Storage::Memory);
    options.watch_queue_bytes_max = 2_000;
    let engine = Engine::open(options).unwrap();
    let slow = Client::of(&engine);
    let exact = slow.watch(range("k3").into_range(), 0);
    let all = slow.watch(range_to("k", "l").into_range(), 0);
    let seen = Arc::new(Mutex::new(1_i64));

    thread::scope(|scope| {
        scope.spawn(|| {
            for write in 0..WRITES {
                put(&engine, &format!("k{}", write % 10), &write.to_string());
            }
        });
        let compacted_to = Arc::clone(&seen);
        scope.spawn(|| {
            let compacted_to = compacted_to;
            loop {
                let through = *compacted_to.lock();
                match engine.execute(Command::Compact(Revision(through))) {
                    Ok(Outcome::Compact { .. }) | Err(_) => thread::yield_now(),
                    Ok(other) => panic!("answered by {other:?}"),
                }
                if through >= WRITES {
                    return;
                }
            }
        });
        let mut last = [1_i64, 1];
        let mut counts = [0_i64, 0];
        while counts != [WRITES / 10, WRITES] {
            for item in slow.take(500) {
                let WatchItem::Events { id, events, .. } = item else { panic!("got {item:?}") };
                let which = usize::from(id == all);
                assert!(id == all || id == exact);
                for event in events {
                    let revision = event.record.mod_revision().0;
                    assert!(revision > last[which], "{revision} after {}", last[which]);
                    last[which] = revision;
                    counts[which] += 1;
                }
            }
            let both = last[0].min(last[1]);
            *seen.lock() = both;
        }
        *seen.lock() = WRITES;
    });
}

/// Blocks the notifying thread until it is released.
#[derive(Default)]
struct Gate {
    arrived: Mutex<bool>,
    open: Mutex<bool>,
    opened: Condvar,
}

impl Notify for Gate {
    fn notify(&self) {
        *self.arrived.lock() = true;
        let mut open = self.open.lock();
        while !*open {
            self.opened.wait(&mut open);
        }
    }
}

#[test]
fn a_compaction_drops_nothing_that_a_synced_watcher_was_not_handed() {
    const WRITES: i64 = 100;
    let engine = engine();
    let gate = Arc::new(Gate::default());
    let stream = engine.watch_stream(Arc::clone(&gate) as Arc<dyn Notify>).unwrap();
    let request = WatchRequest { range: range("a").into_range(), ..WatchRequest::default() };
    stream.create(request).unwrap();
    put(&engine, "a", "0");
    while !*gate.arrived.lock() {
        thread::yield_now(); // The hub hangs in the notification of the first event.
    }
    for write in 1..WRITES {
        put(&engine, "a", &write.to_string());
    }
    let full = engine.status().db_size_bytes;
    engine.execute(Command::Compact(Revision(WRITES + 1))).unwrap();
    let dropped_early = (0..2_000).any(|_| {
        thread::yield_now();
        engine.status().db_size_bytes != full
    });
    *gate.open.lock() = true;
    gate.opened.notify_all();
    assert!(!dropped_early, "dropped before it was received");
    let mut seen = Vec::new();
    while seen.last() != Some(&(WRITES + 1)) {
        for item in stream.take(ALL) {
            let WatchItem::Events { events, .. } = item else { panic!("got {item:?}") };
            seen.extend(events.iter().map(|event| event.record.mod_revision().0));
        }
    }
    assert!(seen.into_iter().eq(2..=WRITES + 1));
}

#[test]
fn of_a_key_changed_twice_at_the_compacted_revision_the_last_change_stays() {
    let engine = engine();
    let write = txn(&[], vec![Operation::Put(put_request("a", "1"))]);
    let remove = txn(&[], vec![Operation::DeleteRange(range("a").into_delete())]);
    let both = txn(&[], vec![Operation::Txn(write), Operation::Txn(remove)]);
    engine.execute(Command::Txn(both)).unwrap();
    engine.execute(Command::Compact(Revision(2))).unwrap();
    for keys in [range("a"), range_to("a", "b")] {
        let seen = || {
            let client = Client::of(&engine);
            client.watch(keys.clone().into_range(), 2);
            let mut events = client.events(1);
            events.extend(client.stream.take(ALL).into_iter().flat_map(|item| match item {
                WatchItem::Events { id, events, .. } => events.into_iter().map(move |e| (id, e)),
                other => panic!("got {other:?}"),
            }));
            shown(&events)
        };
        let settled = (0..100_000).any(|_| seen() == ["0 a@2 - was none"]);
        assert!(settled, "{:?}", seen());
    }
}
