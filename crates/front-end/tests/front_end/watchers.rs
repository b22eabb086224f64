//! Watchers that read the feed and the history.

use std::sync::Arc;

use bytes::Bytes;
use decube_engine::{KeyRange, Revision, WatchItem, WatchRequest};

use crate::support::{Server, next};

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
