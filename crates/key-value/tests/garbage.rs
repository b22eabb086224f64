//! Garbage collection on a TiKV cluster. The stand-in removes old versions with each safe point,
//! and rejects one that passes a lock.
#![allow(clippy::unwrap_used, clippy::indexing_slicing)]

mod support;

use std::time::Duration;

use bytes::Bytes;
use decube_key_value::{Error, KeyValue, Tikv, Timestamp, Write};

use self::support::{StandIn, hex};

const TIMEOUT: Duration = Duration::from_secs(20);
const AN_HOUR: &str = "advance 3600000";

async fn write(engine: &Tikv, keys: &[String], value: &str) -> Result<Timestamp, Error> {
    let value = Some(Bytes::from(value.to_owned()));
    let put = |key: &String| Write { key: key.clone().into(), value: value.clone() };
    engine.commit(engine.timestamp().await?, keys.iter().map(put).collect()).await
}

async fn collect(engine: &Tikv) -> Result<(), Error> {
    engine.collect_garbage("own/".into()).await
}

fn safe_point(cluster: &StandIn) -> Timestamp {
    Timestamp(cluster.control("safe-point").parse().unwrap())
}

/// Commits a batch of which only the first key is unlocked. Returns all its keys.
async fn commit_only_the_first_key(cluster: &StandIn, others: usize) -> Vec<String> {
    let others = (0..others).map(|at| format!("own/z{at:04}"));
    let keys: Vec<_> = ["own/a".to_owned()].into_iter().chain(others).collect();
    cluster.control(&format!("split {}", hex("own/m")));
    cluster.control("delay Commit 1 0");
    // The writer waits in this one call. If it retried, its last call could outlive the fault.
    cluster.control("delay Commit 1 3600000");
    write(&cluster.client(Duration::from_secs(3)), &keys, "committed").await.unwrap();
    assert_eq!(cluster.control("locks"), (keys.len() - 1).to_string());
    keys
}

/// The recommended collector removed the version that proves the commit, and the next reader rolled
/// back the keys that were still locked.
#[tokio::test]
#[ignore = "needs the stand-in for TiKV"]
async fn a_committed_batch_stays_whole() {
    let cluster = StandIn::start();
    let engine = cluster.client(TIMEOUT);
    // More locks than one page has.
    let keys = commit_only_the_first_key(&cluster, 1100).await;
    let replaced = write(&engine, &keys[..1], "newer").await.unwrap();
    cluster.control(AN_HOUR);
    collect(&engine).await.unwrap();
    assert!(safe_point(&cluster) > replaced);
    assert_eq!(cluster.control("locks"), "0");
    let others = keys[1..].iter().map(|key| key.clone().into()).collect();
    let found = engine.get(others, engine.timestamp().await.unwrap()).await.unwrap();
    assert!(found.iter().all(|value| value.as_deref() == Some(b"committed")));
}

#[tokio::test]
#[ignore = "needs the stand-in for TiKV"]
async fn the_safe_point_stays_while_a_lock_cannot_be_resolved() {
    let cluster = StandIn::start();
    commit_only_the_first_key(&cluster, 1).await;
    cluster.control(AN_HOUR);
    for method in ["ScanLock", "CheckTxnStatus", "ResolveLock"] {
        cluster.control(&format!("refuse {method} 1000"));
        collect(&cluster.client(Duration::from_millis(300))).await.unwrap_err();
        assert_eq!(safe_point(&cluster), Timestamp(0), "{method}");
        cluster.control("clear");
    }
}

#[tokio::test]
#[ignore = "needs the stand-in for TiKV"]
async fn a_backup_holds_the_safe_point_back() {
    let cluster = StandIn::start();
    let engine = cluster.client(TIMEOUT);
    let begun = engine.timestamp().await.unwrap();
    cluster.control(&format!("hold {}", begun.0));
    cluster.control(AN_HOUR);
    collect(&engine).await.unwrap();
    assert_eq!(safe_point(&cluster), begun);
}

#[tokio::test]
#[ignore = "needs the stand-in for TiKV"]
async fn on_a_shared_cluster_only_the_own_locks_are_resolved() {
    for foreign in ["metadata", "table"] {
        let cluster = StandIn::start();
        let engine = cluster.client(TIMEOUT);
        write(&engine, &[foreign.to_owned()], "of another program").await.unwrap();
        commit_only_the_first_key(&cluster, 1).await;
        cluster.control(AN_HOUR);
        collect(&engine).await.unwrap();
        assert_eq!((safe_point(&cluster), &*cluster.control("locks")), (Timestamp(0), "0"));
    }
}

/// TiKV itself returns whatever the collection has left.
#[tokio::test]
#[ignore = "needs the stand-in for TiKV"]
async fn a_snapshot_is_complete_for_ten_minutes_and_then_rejected() {
    let cluster = StandIn::start();
    let engine = cluster.client(TIMEOUT);
    let key = ["own/a".to_owned()];
    let at = write(&engine, &key, "old").await.unwrap();
    write(&engine, &key, "new").await.unwrap();
    cluster.control("advance 540000");
    collect(&engine).await.unwrap();
    assert_eq!(engine.get(vec!["own/a".into()], at).await.unwrap(), [Some("old".into())]);

    cluster.control(AN_HOUR);
    collect(&engine).await.unwrap();
    let read = engine.get(vec!["own/a".into()], at).await;
    assert!(matches!(read, Err(Error::Unavailable { .. })), "{read:?}");
    let late = engine.commit(at, vec![Write { key: "own/b".into(), value: None }]).await;
    assert!(matches!(late, Err(Error::Conflict)), "{late:?}");
}
