//! Who writes, during slow batches and after faults.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use decube_engine::{Command, KeyRange, LeaseId, Outcome, WatchItem, WatchRequest};
use decube_front_end::Error;

use crate::support::{Server, next};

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
async fn a_batch_whose_response_is_lost_is_found_and_acknowledged() {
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

/// The renewal waited behind the batch, and the lease ended. So did the term.
#[tokio::test]
async fn a_slow_batch_costs_neither_a_lease_nor_the_seat() {
    let engine = Arc::default();
    let one = Server::start(&engine, "one").await;
    one.lead().await;
    // In real time, a stall of this thread would cost the seat.
    tokio::time::pause();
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

/// After a takeover, leases expire together. All writes waited for the last of them.
#[tokio::test]
async fn writes_proceed_while_many_leases_expire() {
    const LEASES: i64 = 1_000;
    let engine = Arc::default();
    let one = Server::start(&engine, "one").await;
    one.lead().await;
    for id in (1..=LEASES).map(LeaseId) {
        one.front.execute(Command::LeaseGrant { id, ttl_s: 2 }).await.unwrap();
    }
    let two = Server::start(&engine, "two").await;
    one.end().await;
    two.lead().await;
    let mut remaining = Vec::new();
    while remaining.last() != Some(&0) {
        two.put("a", "1").await.unwrap();
        remaining.push(two.front.leases().await.unwrap().len());
    }
    remaining.dedup();
    assert!(remaining.len() > 3, "{remaining:?}");
    two.end().await;
}
