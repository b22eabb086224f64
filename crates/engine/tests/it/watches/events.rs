//! What watchers receive, and in which order.

use decube_engine::{
    Command, KeyRange, Operation, Revision, WatchId, WatchItem, WatchRejection, WatchRequest,
};

use crate::support::{delete, engine, put, put_request, range, range_to, txn};
use crate::watches::client::{ALL, Client, shown};

#[test]
fn a_watcher_from_now_gets_what_comes_and_nothing_before() {
    let engine = engine();
    put(&engine, "a", "1");
    let client = Client::of(&engine);
    client.watch(range("a").into_range(), 0);
    put(&engine, "b", "other");
    put(&engine, "a", "2");
    delete(&engine, "a");
    assert_eq!(shown(&client.events(2)), ["0 a@4 2 was 1", "0 a@5 - was 2"]);
}

#[test]
fn a_watcher_from_the_past_reads_history_and_then_goes_on() {
    let engine = engine();
    for value in ["1", "2", "3"] {
        put(&engine, "a", value);
    }
    for interval in [false, true] {
        let client = Client::of(&engine);
        let keys = if interval { range_to("a", "b") } else { range("a") };
        client.watch(keys.into_range(), 3);
        assert_eq!(shown(&client.events(2)), ["0 a@3 2 was 1", "0 a@4 3 was 2"]);
    }
    let client = Client::of(&engine);
    client.watch(range_to("a", "\0").into_range(), 4);
    client.events(1);
    put(&engine, "a", "4");
    assert_eq!(shown(&client.events(1)), ["0 a@5 4 was 3"]);
}

#[test]
fn watchers_of_one_key_share_events_and_each_gets_what_it_wants() {
    let engine = engine();
    put(&engine, "a", "1");
    let client = Client::of(&engine);
    let watch = |request: WatchRequest| {
        let range = range("a").into_range();
        client.stream.create(WatchRequest { range, ..request }).expect("a watcher").0
    };
    let all = || WatchRequest::default();
    watch(all());
    watch(WatchRequest { prev_kv: true, ..all() });
    watch(WatchRequest { no_put: true, ..all() });
    watch(WatchRequest { no_delete: true, ..all() });
    watch(WatchRequest { start_revision: Revision(4), ..all() });
    watch(WatchRequest { no_put: true, no_delete: true, ..all() });
    watch(all());
    put(&engine, "a", "2");
    delete(&engine, "a");
    // The request makes the hub send all events.
    client.stream.request_progress(None);
    let mut shares = Vec::new();
    let mut events = Vec::new();
    for item in client.take(ALL) {
        let WatchItem::Events { id, events: of_watcher, .. } = item else { continue };
        events.extend(of_watcher.iter().cloned().map(|event| (id, event)));
        shares.push((id.0, of_watcher));
    }
    events.sort_by_key(|(id, _)| *id);
    assert_eq!(
        shown(&events),
        [
            "0 a@3 2 was none",
            "0 a@4 - was none",
            "1 a@3 2 was 1",
            "1 a@4 - was 2",
            "2 a@4 - was none",
            "3 a@3 2 was none",
            "4 a@4 - was none",
            "6 a@3 2 was none",
            "6 a@4 - was none",
        ]
    );
    let of = |id| &shares.iter().find(|(other, _)| *other == id).expect("the watcher has events").1;
    assert!(of(0).are_shared_with(of(6)));
    assert!(!of(0).are_shared_with(of(1)));
    assert!(!of(2).are_shared_with(of(4)), "created for a separate watcher");
}

#[test]
fn a_watcher_from_the_future_waits_silently() {
    let engine = engine();
    let client = Client::of(&engine);
    client.watch(range("a").into_range(), 4);
    client.stream.request_progress(None);
    put(&engine, "a", "2");
    put(&engine, "a", "3");
    put(&engine, "a", "4");
    assert_eq!(shown(&client.events(1)), ["0 a@4 4 was 3"]);
}

#[test]
fn events_of_one_transaction_travel_together() {
    let engine = engine();
    let client = Client::of(&engine);
    client.watch(range_to("a", "z").into_range(), 0);
    let puts = ["a", "b", "c"].map(|key| Operation::Put(put_request(key, "x"))).to_vec();
    engine.execute(Command::Txn(txn(&[], puts))).unwrap();
    let items = client.take(1);
    let [WatchItem::Events { events, .. }] = &items[..] else { panic!("got {items:?}") };
    assert_eq!(events.len(), 3);
}

#[test]
fn both_changes_of_a_key_in_one_transaction_have_the_state_before_it() {
    let engine = engine();
    put(&engine, "a", "old");
    let client = Client::of(&engine);
    client.watch(range("a").into_range(), 0);
    let write = txn(&[], vec![Operation::Put(put_request("a", "new"))]);
    let remove = txn(&[], vec![Operation::DeleteRange(range("a").into_delete())]);
    let both = txn(&[], vec![Operation::Txn(write), Operation::Txn(remove)]);
    engine.execute(Command::Txn(both)).unwrap();
    let expected = ["0 a@3 new was old", "0 a@3 - was old"];
    assert_eq!(shown(&client.events(2)), expected);
    let late = Client::of(&engine);
    late.watch(range("a").into_range(), 3);
    assert_eq!(shown(&late.events(2)), expected);
}

#[test]
fn progress_follows_the_events_that_it_covers() {
    let engine = engine();
    let client = Client::of(&engine);
    client.stream.request_progress(None);
    let id = client.watch(range("a").into_range(), 0);
    put(&engine, "a", "1");
    client.stream.request_progress(None);
    client.stream.request_progress(Some(id));
    let mut items = Vec::new();
    while items.len() < 3 {
        items.extend(client.take(ALL));
    }
    let [WatchItem::Events { .. }, whole, one] = &items[..] else { panic!("got {items:?}") };
    assert_eq!(*whole, WatchItem::Progress { id: None, revision: Revision(2) });
    assert_eq!(*one, WatchItem::Progress { id: Some(id), revision: Revision(2) });
}

#[test]
fn rejections_name_their_reason() {
    let engine = engine();
    let client = Client::of(&engine);
    let rejected = |range: KeyRange, start: i64, id: Option<i64>| {
        let id = id.map(WatchId);
        let request =
            WatchRequest { range, start_revision: Revision(start), id, ..WatchRequest::default() };
        client.stream.create(request).unwrap_err()
    };
    assert_eq!(rejected(range_to("b", "a").into_range(), 0, None), WatchRejection::EmptyRange);
    assert_eq!(rejected(range("a").into_range(), -1, None), WatchRejection::NegativeStart);
    assert_eq!(client.watch(range("a").into_range(), 0), WatchId(0));
    assert_eq!(rejected(range("a").into_range(), 0, Some(0)), WatchRejection::DuplicateId);
}

#[test]
fn closing_the_store_ends_the_stream_after_the_last_event() {
    let engine = engine();
    let client = Client::of(&engine);
    client.watch(range("a").into_range(), 0);
    put(&engine, "a", "1");
    engine.close();
    let mut items = Vec::new();
    while items.len() < 2 {
        items.extend(client.take(ALL));
    }
    assert!(matches!(items[..], [WatchItem::Events { .. }, WatchItem::Closed]), "got {items:?}");
}

#[test]
fn news_of_the_streams_progress_does_not_speak_for_a_watcher_that_is_made_before_it_is_taken() {
    let engine = engine();
    put(&engine, "a", "2");
    put(&engine, "a", "3");
    let next = engine.revision().0 + 1;
    for (start, is_told) in [(0, true), (2, false), (next, false)] {
        let client = Client::of(&engine);
        client.watch(range("b").into_range(), 0);
        client.stream.request_progress(None);
        client.watch(range("a").into_range(), start);
        let items = client.stream.take(ALL);
        let told = items.iter().any(|item| matches!(item, WatchItem::Progress { .. }));
        assert_eq!(told, is_told, "created from {start}: {items:?}");
    }
}

#[test]
fn a_watcher_of_a_quiet_range_misses_nothing_among_other_changes() {
    for idle_keys in [0, 300] {
        let engine = engine();
        let put_many = |prefix: &str, count: usize| {
            for number in 0..count {
                put(&engine, &format!("{prefix}{number}"), "");
            }
        };
        put_many("a", idle_keys);
        let start = engine.revision().0 + 1;
        // Changes right after a batch of history, and long after one.
        put_many("z", 1_000);
        let created = put(&engine, "b", "1");
        put_many("z", 2_500);
        let (_, deleted) = delete(&engine, "b");
        put_many("z", 2_500);
        let client = Client::of(&engine);
        client.watch(range_to("a", "c").into_range(), start);
        let events = client.events(2);
        let revisions = events.iter().map(|(_, event)| event.record.mod_revision().0);
        assert_eq!(revisions.collect::<Vec<_>>(), [created, deleted]);
        let again = put(&engine, "b", "2");
        assert_eq!(shown(&client.events(1)), [format!("0 b@{again} 2 was none")]);
    }
}
