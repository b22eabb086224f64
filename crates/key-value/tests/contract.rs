//! The guarantees of [`KeyValue`], on every engine.
#![allow(clippy::unwrap_used, clippy::indexing_slicing)]

mod support;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use decube_key_value::{Error, KeyValue, Memory, Scan, Timestamp, Write};
use tokio::task::JoinSet;

use self::support::StandIn;
use self::support::postgres::Database;

type Engine = Arc<dyn KeyValue>;

/// Declares the tests for each engine. The second value of an entry lives as long as its engine.
macro_rules! on_every_engine {
    ($($test:ident,)*) => {
        on_every_engine! { @memory async || (Memory::default(), ()), $($test,)* }
        on_every_engine! { @tikv async || {
            let cluster = StandIn::start();
            (cluster.client(Duration::from_secs(10)), cluster)
        }, $(#[ignore = "needs the stand-in for TiKV"] $test,)* }
        on_every_engine! { @postgres async || (Database::create().await.client().await, ()),
            $(#[ignore = "needs PostgreSQL"] $test,)* }
    };
    (@$name:ident $open:expr, $($(#[$attribute:meta])* $test:ident,)*) => {
        mod $name {
            use super::*;

            $(#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            $(#[$attribute])*
            async fn $test() {
                let open = $open;
                let (engine, _system) = open().await;
                super::$test(Arc::new(engine)).await;
            })*
        }
    };
}

on_every_engine! {
    timestamps_grow,
    a_snapshot_never_changes,
    a_batch_is_rejected_if_a_key_was_written_after_its_timestamp,
    scans_return_pages_in_order,
    deleted_keys_are_absent,
    concurrent_changes_are_not_lost,
    a_snapshot_has_whole_batches,
    a_batch_may_be_large,
}

fn put(key: &str, value: impl Into<Vec<u8>>) -> Write {
    Write { key: key.as_bytes().to_vec().into(), value: Some(value.into().into()) }
}

fn delete(key: &str) -> Write {
    Write { key: key.as_bytes().to_vec().into(), value: None }
}

async fn write(engine: &Engine, writes: Vec<Write>) -> Timestamp {
    let prepared = engine.timestamp().await.unwrap();
    engine.commit(prepared, writes).await.unwrap()
}

async fn read(engine: &Engine, key: &str, at: Timestamp) -> Option<Bytes> {
    engine.get(vec![Bytes::from(key.to_owned())], at).await.unwrap().remove(0)
}

async fn scan(engine: &Engine, start: &str, end: &str, limit: u32) -> Vec<(String, String)> {
    let at = engine.timestamp().await.unwrap();
    let (start, end) = (start.to_owned().into(), end.to_owned().into());
    let found = engine.scan(Scan { start, end, limit, keys_only: false }, at).await.unwrap();
    let text = |bytes: Bytes| String::from_utf8(bytes.to_vec()).unwrap();
    found.into_iter().map(|(key, value)| (text(key), text(value))).collect()
}

async fn timestamps_grow(engine: Engine) {
    let mut last = write(&engine, vec![put("a", "1")]).await;
    for _ in 0..20 {
        let mut callers = JoinSet::new();
        for _ in 0..10 {
            let engine = Arc::clone(&engine);
            callers.spawn(async move { engine.timestamp().await.unwrap() });
        }
        let mut timestamps = callers.join_all().await;
        timestamps.sort();
        assert!(last <= timestamps[0]);
        last = write(&engine, vec![put("a", "1")]).await;
        assert!(timestamps[9] < last);
    }
}

async fn a_snapshot_never_changes(engine: Engine) {
    let before = engine.timestamp().await.unwrap();
    let committed = write(&engine, vec![put("a", "1"), put("b", "1")]).await;
    let between = engine.timestamp().await.unwrap();
    write(&engine, vec![put("a", "2"), delete("b"), put("c", "2")]).await;
    let after = engine.timestamp().await.unwrap();
    for (at, expected) in [
        (before, [None, None, None]),
        (committed, [Some("1"), Some("1"), None]),
        (between, [Some("1"), Some("1"), None]),
        (after, [Some("2"), None, Some("2")]),
    ] {
        let keys = ["a", "b", "c"].map(Bytes::from).to_vec();
        let values = engine.get(keys, at).await.unwrap();
        assert_eq!(values, expected.map(|value| value.map(Bytes::from)), "at {at:?}");
    }
}

async fn a_batch_is_rejected_if_a_key_was_written_after_its_timestamp(engine: Engine) {
    write(&engine, vec![put("a", "1")]).await;
    let prepared = engine.timestamp().await.unwrap();
    write(&engine, vec![put("a", "2")]).await;
    let late = engine.commit(prepared, vec![put("b", "3"), put("a", "3")]).await;
    assert!(matches!(late, Err(Error::Conflict)), "{late:?}");
    assert_eq!(scan(&engine, "a", "", 9).await, [("a".to_owned(), "2".to_owned())]);
    // The rejected batch leaves nothing that others would wait for.
    write(&engine, vec![put("b", "4")]).await;
}

async fn scans_return_pages_in_order(engine: Engine) {
    let keys: Vec<_> = (0..50).map(|number| format!("key{number:02}")).collect();
    write(&engine, keys.iter().rev().map(|key| put(key, key.as_str())).collect()).await;
    write(&engine, vec![delete("key03"), put("kez", "x")]).await;
    let expected: Vec<_> = keys.iter().filter(|key| *key != "key03").cloned().collect();
    let found = |pairs: Vec<(String, String)>| pairs.into_iter().map(|(key, _)| key);
    assert!(found(scan(&engine, "key", "kez", 100).await).eq(expected.clone()));
    assert!(found(scan(&engine, "key01", "key05", 100).await).eq(expected[1..4].to_vec()));
    assert!(found(scan(&engine, "key01", "", 7).await).eq(expected[1..8].to_vec()));
    assert!(found(scan(&engine, "key49", "", 7).await).eq(["key49", "kez"]));
    assert!(scan(&engine, "kf", "", 7).await.is_empty());
    assert!(scan(&engine, "key05", "key05", 7).await.is_empty());
    let at = engine.timestamp().await.unwrap();
    let keys_only = Scan { start: "kez".into(), limit: 1, keys_only: true, ..Scan::default() };
    let found = engine.scan(keys_only, at).await.unwrap();
    assert_eq!(found, [(Bytes::from("kez"), Bytes::new())]);
}

async fn deleted_keys_are_absent(engine: Engine) {
    write(&engine, vec![put("a", "1"), delete("b")]).await;
    let deleted = write(&engine, vec![delete("a")]).await;
    assert_eq!(read(&engine, "a", deleted).await, None);
    write(&engine, vec![put("a", "2")]).await;
    assert_eq!(scan(&engine, "", "", 9).await, [("a".to_owned(), "2".to_owned())]);
}

/// Changes a number, again after each conflict.
async fn add(engine: &Engine, changes: &[(&str, i64)]) {
    loop {
        let prepared = engine.timestamp().await.unwrap();
        let keys = changes.iter().map(|(key, _)| Bytes::from((*key).to_owned())).collect();
        let values = engine.get(keys, prepared).await.unwrap();
        let puts = changes
            .iter()
            .zip(values)
            .map(|((key, change), value)| put(key, (number(value.as_ref()) + change).to_string()));
        match engine.commit(prepared, puts.collect()).await {
            Ok(_) => return,
            Err(Error::Conflict) => {}
            Err(error) => panic!("{error}"),
        }
    }
}

fn number(value: Option<&Bytes>) -> i64 {
    value.map_or(0, |value| std::str::from_utf8(value).unwrap().parse().unwrap())
}

async fn concurrent_changes_are_not_lost(engine: Engine) {
    let mut writers = JoinSet::new();
    for _ in 0..4 {
        let engine = Arc::clone(&engine);
        writers.spawn(async move {
            for _ in 0..15 {
                add(&engine, &[("sum", 1)]).await;
            }
        });
    }
    writers.join_all().await;
    assert_eq!(scan(&engine, "", "", 9).await, [("sum".to_owned(), "60".to_owned())]);
}

async fn a_snapshot_has_whole_batches(engine: Engine) {
    let writer = tokio::spawn({
        let engine = Arc::clone(&engine);
        async move {
            for _ in 0..50 {
                add(&engine, &[("from", -1), ("to", 1)]).await;
            }
        }
    });
    while !writer.is_finished() {
        let at = engine.timestamp().await.unwrap();
        let keys = ["from", "to"].map(Bytes::from).to_vec();
        let values = engine.get(keys, at).await.unwrap();
        let scanned = engine.scan(Scan { limit: 9, ..Scan::default() }, at).await.unwrap();
        assert_eq!(values.iter().map(|value| number(value.as_ref())).sum::<i64>(), 0);
        assert!(scanned.into_iter().map(|(_, value)| value).eq(values.into_iter().flatten()));
    }
    writer.await.unwrap();
}

async fn a_batch_may_be_large(engine: Engine) {
    let value = vec![b'v'; 1 << 20];
    let mut writes: Vec<_> = (0..3).map(|at| put(&format!("large{at}"), value.clone())).collect();
    writes.extend((0..3000).map(|at| put(&format!("many{at:04}"), "v")));
    let committed = write(&engine, writes).await;
    assert_eq!(read(&engine, "large2", committed).await.unwrap().len(), value.len());
    assert_eq!(scan(&engine, "many", "", 5000).await.len(), 3000);
}
