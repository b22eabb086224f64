//! The guarantees of [`KeyValue`] on a TiKV cluster with faults.
#![allow(clippy::unwrap_used, clippy::indexing_slicing)]

mod support;

use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use decube_key_value::{Error, KeyValue, Scan, Tikv, TikvOptions, Timestamp, Write};
use tokio::time::Instant;

use self::support::{StandIn, hex};

const TIMEOUT: Duration = Duration::from_secs(20);

fn put(key: &str, value: &str) -> Write {
    Write { key: key.to_owned().into(), value: Some(value.to_owned().into()) }
}

async fn write(engine: &Tikv, key: &str, value: &str) -> Result<Timestamp, Error> {
    let prepared = engine.timestamp().await.unwrap();
    engine.commit(prepared, vec![put(key, value), put("other", value)]).await
}

async fn read(engine: &Tikv, key: &str) -> Option<Bytes> {
    let at = engine.timestamp().await.unwrap();
    engine.get(vec![key.to_owned().into()], at).await.unwrap().remove(0)
}

#[tokio::test]
#[ignore = "needs the stand-in for TiKV"]
async fn concurrent_callers_get_different_timestamps() {
    let cluster = StandIn::start();
    let client = cluster.client(Duration::from_secs(10));
    let (one, two) = tokio::join!(client.timestamp(), client.timestamp());
    assert_ne!(one.unwrap(), two.unwrap(), "a timestamp identifies a transaction");
}

#[tokio::test]
#[ignore = "needs the stand-in for TiKV"]
async fn keys_are_found_after_regions_split_and_change_their_leaders() {
    let cluster = StandIn::start();
    let engine = cluster.client(TIMEOUT);
    let keys: Vec<_> = (0..100).map(|at| format!("key{at:02}")).collect();
    for round in 0..10 {
        let value = round.to_string();
        let prepared = engine.timestamp().await.unwrap();
        let writes = keys.iter().map(|key| put(key, &value)).collect();
        engine.commit(prepared, writes).await.unwrap();
        cluster.control(&format!("split {}", hex(&format!("key{round}5"))));
        cluster.control(&format!("move {}", hex(&format!("key{round}7"))));
        let at = engine.timestamp().await.unwrap();
        let all = Scan { start: "key".into(), end: "kez".into(), limit: 1000, keys_only: false };
        let found = engine.scan(all, at).await.unwrap();
        assert!(found.iter().map(|(key, _)| key).eq(&keys), "{} keys", found.len());
        assert!(found.iter().all(|(_, found)| *found == value));
        let requested = keys.iter().map(|key| key.clone().into()).collect();
        let found = engine.get(requested, at).await.unwrap();
        assert!(found.iter().all(|found| found.as_ref().is_some_and(|found| *found == value)));
    }
    assert_eq!(cluster.control("regions"), "11");
}

#[tokio::test]
#[ignore = "needs the stand-in for TiKV"]
async fn lost_responses_and_rejected_calls_are_repeated() {
    let cluster = StandIn::start();
    let engine = cluster.client(TIMEOUT);
    write(&engine, "a", "0").await.unwrap();
    let methods = ["Prewrite", "Commit", "BatchGet", "Tso", "GetRegion", "GetMembers"];
    for (round, method) in methods.into_iter().enumerate() {
        for fault in ["refuse", "lose"] {
            cluster.control(&format!("{fault} {method} 2"));
            let value = format!("{round}{fault}");
            write(&engine, "a", &value).await.unwrap();
            assert_eq!(read(&engine, "a").await.unwrap(), value);
            cluster.control("clear");
        }
    }
}

#[tokio::test]
#[ignore = "needs the stand-in for TiKV"]
async fn a_commit_without_any_response_is_unknown_and_a_later_read_decides() {
    let cluster = StandIn::start();
    write(&cluster.client(TIMEOUT), "a", "0").await.unwrap();
    for (fault, expected) in [("lose", "lose"), ("refuse", "lose")] {
        cluster.control(&format!("{fault} Commit 1000"));
        let impatient = cluster.client(Duration::from_millis(500));
        let outcome = write(&impatient, "a", fault).await;
        assert!(matches!(outcome, Err(Error::Unknown { .. })), "{fault}: {outcome:?}");
        // Waits until the lock of the writer that gave up has expired. Until then, its last call
        // could still arrive and commit, so the fault stays.
        assert_eq!(read(&cluster.client(TIMEOUT), "a").await.unwrap(), expected);
        cluster.control("clear");
    }
}

#[tokio::test]
#[ignore = "needs the stand-in for TiKV"]
async fn a_writer_that_was_overtaken_cannot_commit() {
    let cluster = StandIn::start();
    let (slow, other) = (Arc::new(cluster.client(TIMEOUT)), cluster.client(TIMEOUT));
    write(&other, "a", "0").await.unwrap();
    // Longer than its lock is valid.
    cluster.control("delay Commit 1 6000");
    let late = tokio::spawn({
        let slow = Arc::clone(&slow);
        async move { write(&slow, "a", "slow").await }
    });
    // Until it has the lock: otherwise the other writer could get the delay.
    let impatient = cluster.client(Duration::from_millis(300));
    while !late.is_finished() {
        let at = other.timestamp().await.unwrap();
        if impatient.get(vec!["a".into()], at).await.is_err() {
            break;
        }
    }
    while read(&other, "a").await.unwrap() == "0" && write(&other, "a", "1").await.is_err() {}
    let late = late.await.unwrap();
    assert!(matches!(late, Err(Error::Conflict)), "{late:?}");
    assert_eq!(read(&other, "a").await.unwrap(), "1");
}

#[tokio::test]
#[ignore = "needs the stand-in for TiKV"]
async fn a_cluster_that_does_not_respond_is_reported_in_time() {
    let cluster = StandIn::start();
    let engine = cluster.client(Duration::from_secs(1));
    write(&engine, "a", "0").await.unwrap();
    for store in 0..3 {
        cluster.control(&format!("stop {store}"));
    }
    let begun = Instant::now();
    let outcome = write(&engine, "a", "1").await;
    assert!(matches!(outcome, Err(Error::Unavailable { .. })), "{outcome:?}");
    // The second operation removes the locks of the first.
    assert!(begun.elapsed() < Duration::from_secs(4), "{:?}", begun.elapsed());
    for store in 0..3 {
        cluster.control(&format!("start {store}"));
    }
    write(&cluster.client(TIMEOUT), "a", "2").await.unwrap();
    assert_eq!(read(&engine, "a").await.unwrap(), "2");
}

/// The first member used up the time limit of each attempt, so the second one was never asked.
#[tokio::test]
#[ignore = "needs the stand-in for TiKV"]
async fn a_silent_placement_driver_does_not_hide_the_others() {
    let cluster = StandIn::start();
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoints = vec![silent.local_addr().unwrap().to_string(), cluster.address.clone()];
    let engine = Tikv::new(TikvOptions { endpoints, tls: None, timeout: TIMEOUT });
    write(&engine, "a", "0").await.unwrap();
}

/// Its locks had expired when they were written, so any reader rolled the batch back.
#[tokio::test]
#[ignore = "needs the stand-in for TiKV"]
async fn a_batch_that_took_long_to_prepare_is_not_undone() {
    let cluster = StandIn::start();
    let (writer, reader) = (cluster.client(TIMEOUT), cluster.client(TIMEOUT));
    let prepared = writer.timestamp().await.unwrap();
    cluster.control("advance 60000");
    writer.timestamp().await.unwrap();
    cluster.control("delay Commit 1 500");
    let commit = tokio::spawn(async move { writer.commit(prepared, vec![put("a", "0")]).await });
    while read(&reader, "a").await.is_none() && !commit.is_finished() {}
    commit.await.unwrap().unwrap();
}
