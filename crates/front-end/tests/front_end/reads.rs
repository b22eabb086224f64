//! Old revisions, counts and limits.

use std::sync::Arc;

use bytes::Bytes;
use decube_engine::{
    Command, DeleteRangeRequest, Error as Rejection, KeyRange, RangeRequest, Revision, SortTarget,
};
use decube_front_end::Error;
use decube_front_end::key_value::{KeyValue, Memory, Scan};

use crate::support::Server;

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
    assert!(
        matches!(compacted, Err(Error::Rejected(Rejection::Compacted { .. }))),
        "{compacted:?}"
    );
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
async fn a_key_that_a_cluster_could_reject_is_rejected_before_its_batch() {
    let server = Server::start(&Arc::default(), "one").await;
    server.lead().await;
    server.put(&"k".repeat(4_000), "1").await.unwrap();
    for key in ["k".repeat(4_001), "\0".repeat(2_001)] {
        let rejected = server.put(&key, "1").await;
        assert!(
            matches!(rejected, Err(Error::Rejected(Rejection::RequestTooLarge))),
            "{rejected:?}"
        );
    }
    server.end().await;
}
