//! Servers on one engine: semantics, takeover and fencing.
#![allow(clippy::unwrap_used, clippy::indexing_slicing)]

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use decube_engine::{
    Command, DeleteRangeRequest, Error as Refusal, KeyRange, LeaseId, Outcome, PutRequest,
    RangeRequest, Revision, SortTarget, WatchItem, WatchRequest,
};
use decube_front_end::key_value::{self, KeyValue, Memory, Pending, Scan, Timestamp, Write};
use decube_front_end::{Error, FrontEnd, Options, Watchers};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

const SEAT_TIME: Duration = Duration::from_millis(400);
const WAIT: Duration = Duration::from_secs(20);

/// A server that can be stopped, or cut off from the engine.
struct Server {
    front: Arc<FrontEnd>,
    link: Arc<Link>,
    stop: watch::Sender<bool>,
    part: JoinHandle<()>,
}

/// One server's connection to the shared engine.
struct Link {
    engine: Arc<Memory>,
    /// Held while the server is paused.
    open: tokio::sync::Mutex<()>,
    lost_commits: Mutex<u32>,
    /// The keys that were read without their values.
    counted: Mutex<usize>,
    /// The time of each batch with several keys, so not of those that renew the seat.
    batch_time: Mutex<Duration>,
}

impl Link {
    async fn pass(&self) {
        drop(self.open.lock().await);
    }
}

impl KeyValue for Link {
    fn timestamp(&self) -> Pending<'_, Timestamp> {
        Box::pin(async {
            self.pass().await;
            self.engine.timestamp().await
        })
    }

    fn get(&self, keys: Vec<Bytes>, at: Timestamp) -> Pending<'_, Vec<Option<Bytes>>> {
        Box::pin(async move {
            self.pass().await;
            self.engine.get(keys, at).await
        })
    }

    fn scan(&self, scan: Scan, at: Timestamp) -> Pending<'_, Vec<(Bytes, Bytes)>> {
        Box::pin(async move {
            self.pass().await;
            let keys_only = scan.keys_only;
            let page = self.engine.scan(scan, at).await?;
            *self.counted.lock() += if keys_only { page.len() } else { 0 };
            Ok(page)
        })
    }

    fn commit(&self, prepared: Timestamp, writes: Vec<Write>) -> Pending<'_, Timestamp> {
        Box::pin(async move {
            self.pass().await;
            let time = *self.batch_time.lock();
            if writes.len() > 1 && !time.is_zero() {
                sleep(time).await;
            }
            let committed = self.engine.commit(prepared, writes).await?;
            let mut lost = self.lost_commits.lock();
            if *lost > 0 {
                *lost -= 1;
                return Err(key_value::Error::Unknown { reason: "lost by the test".into() });
            }
            Ok(committed)
        })
    }
}

impl Server {
    async fn start(engine: &Arc<Memory>, address: &str) -> Self {
        let link = Arc::new(Link {
            engine: Arc::clone(engine),
            open: tokio::sync::Mutex::default(),
            lost_commits: Mutex::default(),
            counted: Mutex::default(),
            batch_time: Mutex::default(),
        });
        let options = Options { seat_time: SEAT_TIME, ..Options::default() };
        let shared = Arc::<Link>::clone(&link);
        let front = Arc::new(FrontEnd::open(shared, options).await.unwrap());
        let (stop, stopped) = watch::channel(false);
        let part = front.take_part(address.to_owned(), stopped);
        Self { front, link, stop, part }
    }

    /// Waits until this server writes.
    async fn lead(&self) {
        self.wait(|front| matches!(front.other_writer(), Ok(None))).await;
    }

    async fn wait(&self, holds: impl Fn(&FrontEnd) -> bool) {
        let waiting = async {
            while !holds(&self.front) {
                tokio::task::yield_now().await;
            }
        };
        timeout(WAIT, waiting).await.unwrap();
    }

    async fn put(&self, key: &str, value: &str) -> Result<Revision, Error> {
        self.put_with(key, value, LeaseId::NONE).await
    }

    async fn put_with(&self, key: &str, value: &str, lease: LeaseId) -> Result<Revision, Error> {
        let (key, value) = (Bytes::from(key.to_owned()), Bytes::from(value.to_owned()));
        let put = PutRequest { key, value, lease, ..PutRequest::default() };
        match self.front.execute(Command::Put(put)).await? {
            Outcome::Put(put) => Ok(put.revision),
            other => panic!("{other:?}"),
        }
    }

    async fn values(&self, revision: i64) -> Result<Vec<String>, Error> {
        let range = KeyRange { key: "\0".into(), end: "\0".into() };
        let revision = Revision(revision);
        let request = RangeRequest { range, revision, ..RangeRequest::default() };
        let found = self.front.range(&request).await?;
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        Ok(found.records.iter().map(|kv| text(kv.key()) + "=" + &text(kv.value())).collect())
    }

    async fn end(self) {
        self.stop.send_replace(true);
        timeout(WAIT, self.part).await.unwrap().unwrap();
    }
}

async fn next(watchers: &mut Watchers) -> Vec<WatchItem> {
    loop {
        timeout(WAIT, watchers.wait()).await.unwrap();
        let items = watchers.take().await;
        if !items.is_empty() {
            return items;
        }
    }
}

#[tokio::test]
async fn old_revisions_are_read_until_they_are_compacted() {
    let engine = Arc::<Memory>::default();
    let server = Server::start(&engine, "one").await;
    server.lead().await;
    let first = server.put("a", "1").await.unwrap().0;
    server.put("b", "1").await.unwrap();
    let third = server.put("a", "2").await.unwrap().0;
    assert_eq!(third, first + 2);
    assert_eq!(server.values(first).await.unwrap(), ["a=1"]);
    assert_eq!(server.values(first + 1).await.unwrap(), ["a=1", "b=1"]);
    assert_eq!(server.values(0).await.unwrap(), ["a=2", "b=1"]);
    server.front.execute(Command::Compact(Revision(third))).await.unwrap();
    server.front.wait_until_removed(Revision(third)).await.unwrap();
    let compacted = server.values(first).await;
    assert!(matches!(compacted, Err(Error::Refused(Refusal::Compacted { .. }))), "{compacted:?}");
    assert_eq!(server.values(third).await.unwrap(), ["a=2", "b=1"]);
    // One version of each key remains, and the change of the compacted revision.
    let at = engine.timestamp().await.unwrap();
    let count = async |letter: u8| {
        let key = |letter| Bytes::from([b"decube/".as_slice(), &[letter]].concat());
        let scan = Scan { start: key(letter), end: key(letter + 1), limit: 99, keys_only: true };
        engine.scan(scan, at).await.unwrap().len()
    };
    assert_eq!((count(b'v').await, count(b'e').await), (2, 1));
    server.end().await;
}

/// Lists from different keys each counted all keys up to their common end.
#[tokio::test]
async fn ranges_with_the_same_end_are_counted_once() {
    let server = Server::start(&Arc::default(), "one").await;
    server.lead().await;
    let count = async |from: &'static str, end: &'static str| {
        let range = KeyRange { key: from.into(), end: end.into() };
        let request = RangeRequest { range, count_only: true, ..RangeRequest::default() };
        server.front.range(&request).await.unwrap().count
    };
    for number in 10..50 {
        server.put(&format!("k{number}"), "1").await.unwrap();
    }
    assert_eq!(count("k40", "l").await, 10);
    server.put("k99", "1").await.unwrap();
    assert_eq!((count("k30", "l").await, count("k", "l").await), (21, 41));
    assert_eq!(*server.link.counted.lock(), 40);
    // A reversed range is not a part of any other.
    assert_eq!((count("k45", "k20").await, count("k", "k20").await), (0, 10));
}

#[tokio::test]
async fn counts_follow_the_changes_and_pages_of_a_list() {
    let server = Server::start(&Arc::default(), "one").await;
    server.lead().await;
    let page = async |from: String, revision: i64| {
        let range = KeyRange { key: from.into(), end: "l".into() };
        let revision = Revision(revision);
        let request = RangeRequest { range, revision, limit: 10, ..RangeRequest::default() };
        let found = server.front.range(&request).await.unwrap();
        let last = found.records.last().map(|record| String::from_utf8(record.key().to_vec()));
        (last.unwrap().unwrap() + "\0", found.count, found.more)
    };
    for number in 10..50 {
        server.put(&format!("k{number}"), "1").await.unwrap();
    }
    let (next, count, more) = page("k".into(), 0).await;
    assert_eq!((next.as_str(), count, more), ("k19\0", 40, true));
    server.put("k10", "2").await.unwrap();
    let before = server.put("k11", "2").await.unwrap().0;
    for key in ["k12", "k30", "none"] {
        let range = KeyRange { key: key.into(), end: Bytes::new() };
        let delete = DeleteRangeRequest { range, ..DeleteRangeRequest::default() };
        server.front.execute(Command::DeleteRange(delete)).await.unwrap();
    }
    let last = server.put("k99", "1").await.unwrap().0;
    server.put("z", "1").await.unwrap();
    assert_eq!(page("k".into(), 0).await.1, 39);
    assert_eq!(page("k".into(), before).await.1, 40);
    // As in etcd, a target without an order sorts only the first keys, here "k10" to "k14".
    let range = KeyRange { key: "k".into(), end: "l".into() };
    let (revision, sort_target) = (Revision(before), SortTarget::ModRevision);
    let request =
        RangeRequest { range, revision, sort_target, limit: 4, ..RangeRequest::default() };
    let found = server.front.range(&request).await.unwrap();
    assert_eq!(found.records.last().unwrap().key(), b"k10");
    // The second page, at the revision of the first and at the present one.
    assert_eq!(page(next.clone(), before).await.1, 30);
    assert_eq!(page(next, 0).await.1, 30);
    server.front.execute(Command::Compact(Revision(last))).await.unwrap();
    server.front.wait_until_removed(Revision(last)).await.unwrap();
    assert_eq!(page("k".into(), last).await.1, 39);
    server.end().await;
}

#[tokio::test]
async fn another_server_takes_over_when_the_writer_stops() {
    let engine = Arc::default();
    let one = Server::start(&engine, "one").await;
    one.lead().await;
    let two = Server::start(&engine, "two").await;
    two.wait(|front| matches!(front.other_writer(), Ok(Some(address)) if *address == *"one")).await;
    let revision = one.put("a", "1").await.unwrap();
    assert_eq!(two.values(0).await.unwrap(), ["a=1"]);
    assert!(matches!(two.put("a", "2").await, Err(Error::NotLeader)));
    one.end().await;
    two.lead().await;
    assert_eq!(two.put("a", "2").await.unwrap().0, revision.0 + 1);
    two.end().await;
}

#[tokio::test]
async fn a_paused_writer_cannot_write_after_another_took_over() {
    let engine = Arc::default();
    let one = Server::start(&engine, "one").await;
    one.lead().await;
    let two = Server::start(&engine, "two").await;
    one.put("a", "1").await.unwrap();
    let paused = one.link.open.lock().await;
    let late = one.put("a", "late");
    let overtaken = async {
        two.lead().await;
        two.put("a", "2").await.unwrap();
        drop(paused);
    };
    let (late, ()) = tokio::join!(late, overtaken);
    assert!(matches!(late, Err(Error::NotLeader)), "{late:?}");
    one.wait(|front| matches!(front.other_writer(), Ok(Some(address)) if *address == *"two")).await;
    for server in [&one, &two] {
        assert_eq!(server.values(0).await.unwrap(), ["a=2"]);
    }
    one.end().await;
    two.end().await;
}

#[tokio::test]
async fn a_batch_whose_answer_is_lost_is_found_and_answered() {
    let engine = Arc::default();
    let server = Server::start(&engine, "one").await;
    server.lead().await;
    let first = server.put("a", "1").await.unwrap();
    *server.link.lost_commits.lock() = 1;
    assert_eq!(server.put("a", "2").await.unwrap().0, first.0 + 1);
    assert_eq!(server.values(0).await.unwrap(), ["a=2"]);
    server.end().await;
}

#[tokio::test]
async fn a_lease_keeps_its_full_time_after_a_takeover_and_then_ends_with_its_keys() {
    let engine = Arc::default();
    let one = Server::start(&engine, "one").await;
    one.lead().await;
    let lease = LeaseId(7);
    one.front.execute(Command::LeaseGrant { id: lease, ttl_s: 2 }).await.unwrap();
    one.put_with("leased", "1", lease).await.unwrap();
    one.put("kept", "1").await.unwrap();
    let two = Server::start(&engine, "two").await;
    one.end().await;
    two.lead().await;
    let status = two.front.lease_status(lease, true).await.unwrap();
    assert_eq!((status.granted_ttl_s, status.keys), (2, vec![b"leased".to_vec()]));
    let mut watchers = two.front.watchers().unwrap();
    let range = KeyRange { key: "leased".into(), end: Bytes::new() };
    watchers.create(WatchRequest { range, ..WatchRequest::default() }).unwrap();
    let items = next(&mut watchers).await;
    assert!(matches!(&items[..], [WatchItem::Events { events, .. }] if events.len() == 1));
    assert_eq!(two.values(0).await.unwrap(), ["kept=1"]);
    assert!(two.front.leases().await.unwrap().is_empty());
    two.end().await;
}

#[tokio::test]
async fn a_watcher_reads_history_and_continues_with_new_changes() {
    let engine = Arc::default();
    let one = Server::start(&engine, "one").await;
    one.lead().await;
    let first = one.put("a", "0").await.unwrap();
    for value in 1..2_500 {
        one.put("a", &value.to_string()).await.unwrap();
    }
    one.end().await;
    // Its feed begins after all of these changes.
    let two = Server::start(&engine, "two").await;
    two.lead().await;
    let mut watchers = two.front.watchers().unwrap();
    let range = KeyRange { key: "a".into(), end: Bytes::new() };
    let request =
        WatchRequest { range, start_revision: first, prev_kv: true, ..Default::default() };
    watchers.create(request).unwrap();
    two.put("a", "2500").await.unwrap();
    let mut expected = 0..=2_500;
    while !expected.is_empty() {
        for item in next(&mut watchers).await {
            let WatchItem::Events { events, .. } = item else { panic!("{item:?}") };
            for event in events {
                let value = expected.next().unwrap();
                assert_eq!(event.record.value(), value.to_string().as_bytes());
                let previous = event.previous.map(|old| old.value().to_vec());
                assert_eq!(previous, (value > 0).then(|| (value - 1).to_string().into_bytes()));
            }
        }
    }
    two.end().await;
    assert!(matches!(next(&mut watchers).await[..], [WatchItem::Closed]));
}

/// The renewal waited behind the batch, and the lease ended. So did the term.
#[tokio::test]
async fn a_slow_batch_costs_neither_a_lease_nor_the_seat() {
    let engine = Arc::default();
    let one = Server::start(&engine, "one").await;
    one.lead().await;
    let (two, id) = (Server::start(&engine, "two").await, LeaseId(7));
    one.front.execute(Command::LeaseGrant { id, ttl_s: 2 }).await.unwrap();
    *one.link.batch_time.lock() = Duration::from_millis(2_500);
    one.put("slow", "1").await.unwrap();
    let renewed = one.front.execute(Command::LeaseKeepAlive { id }).await.unwrap();
    assert!(matches!(renewed, Outcome::LeaseKeepAlive { ttl_s: 2, .. }), "{renewed:?}");
    assert_eq!((two.front.term(), two.front.writer_id()), (1, one.front.server_id()));
    two.end().await;
    one.end().await;
}

/// Each took the other for its own former process, several times a second.
#[tokio::test]
async fn two_servers_with_one_address_do_not_take_turns() {
    let engine = Arc::default();
    let one = Server::start(&engine, "same").await;
    one.lead().await;
    let two = Server::start(&engine, "same").await;
    two.lead().await;
    one.wait(|front| front.writer_id() == two.front.server_id()).await;
    assert_eq!(two.front.position().await.unwrap().term, 2);
    one.end().await;
    two.end().await;
}

#[tokio::test]
async fn a_key_that_a_cluster_could_refuse_is_refused_before_its_batch() {
    let server = Server::start(&Arc::default(), "one").await;
    server.lead().await;
    server.put(&"k".repeat(4_000), "1").await.unwrap();
    for key in ["k".repeat(4_001), "\0".repeat(2_001)] {
        let refused = server.put(&key, "1").await;
        assert!(matches!(refused, Err(Error::Refused(Refusal::RequestTooLarge))), "{refused:?}");
    }
    server.end().await;
}

#[tokio::test]
async fn a_watcher_gets_large_values_in_limited_batches() {
    let engine = Arc::default();
    let value = "v".repeat(64 << 10);
    let mut server = Server::start(&engine, "one").await;
    server.lead().await;
    for _ in 0..200 {
        server.put("a", &value).await.unwrap();
    }
    // First from the feed, then from the engine.
    for _ in 0..2 {
        let mut watchers = server.front.watchers().unwrap();
        let range = KeyRange { key: "a".into(), end: Bytes::new() };
        let request = WatchRequest { range, start_revision: Revision(2), ..Default::default() };
        watchers.create(request).unwrap();
        let mut revisions = Vec::new();
        while revisions.len() < 200 {
            let items = next(&mut watchers).await;
            let [WatchItem::Events { events, .. }] = &items[..] else { panic!("other items") };
            assert!(events.len() < 110, "{}", events.len());
            revisions.extend(events.iter().map(|event| event.record.mod_revision().0));
        }
        assert!(revisions.into_iter().eq(2..202));
        server.end().await;
        server = Server::start(&engine, "two").await;
        server.lead().await;
    }
    server.end().await;
}
