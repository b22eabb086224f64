//! The budget of a port: who is rejected, who is evicted, and what a connection counts.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use decube_http2::{Account, Budget, BudgetLimits, Charge, OverBudget, Server, Usage};
use tokio::time::advance;

use crate::client::Received::{Closed, GoAway, Headers};
use crate::client::{
    CONTINUATION, Client, END_HEADERS, END_STREAM, ENHANCE_YOUR_CALM, HEADERS, SOCKET_BYTES, block,
    cancel, data, frame, get, initial_window, post,
};
use crate::served::{Served, limits};

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;

const LIMITS: BudgetLimits = BudgetLimits {
    users_bytes: 16 * MIB,
    input_bytes_per_user: 4 * MIB,
    unknown_bytes: MIB,
    unknown_connections: 100,
};

fn unknown(budget: &Arc<Budget>, address: &str) -> Account {
    budget.open(address.parse::<IpAddr>().unwrap())
}

fn user(budget: &Arc<Budget>, name: &str) -> Account {
    let account = unknown(budget, "127.0.0.1");
    account.admit(name.as_bytes());
    account
}

fn holding(account: &Account, bytes: usize) -> Charge {
    let mut charge = account.charge();
    charge.set(bytes);
    charge
}

fn usage(budget: &Budget) -> (Usage, Usage) {
    let [(_, unknown), (_, users)] = budget.usage();
    (unknown, users)
}

async fn connect(account: &Account) -> Client {
    let server = Arc::new(Server::new(limits()));
    Client::greet(Served::start_for(account.clone(), server, SOCKET_BYTES)).await
}

#[tokio::test(start_paused = true)]
async fn unknown_clients_evict_only_each_other_and_the_oldest_first() {
    let budget = Budget::new(LIMITS);
    let ada = user(&budget, "ada");
    let _large = holding(&ada, 8 * MIB);
    let mut flood = Vec::new();
    for _ in 0..50 {
        let account = unknown(&budget, "127.0.0.1");
        flood.push((holding(&account, 40 * KIB), account));
        flood.iter_mut().filter(|(_, at)| at.is_evicted()).for_each(|(charge, _)| charge.set(0));
        advance(Duration::from_millis(10)).await;
    }
    let newcomer = unknown(&budget, "127.0.0.1");
    newcomer.charge().add_request(60 * KIB).unwrap();
    let kept: Vec<_> = flood.iter().map(|(_, account)| !account.is_evicted()).collect();
    assert!(kept.is_sorted() && !kept[0] && kept[49], "{kept:?}");
    assert!(!ada.is_evicted() && !newcomer.is_evicted());
    flood.retain(|(_, account)| !account.is_evicted());
    assert!(usage(&budget).0.bytes <= MIB);
    assert_eq!(usage(&budget).0.evicted_connections, 50 - flood.len() as u64);
}

#[tokio::test(start_paused = true)]
async fn a_flood_from_one_network_spares_older_connections_of_other_addresses() {
    let budget = Budget::new(LIMITS);
    let slow = unknown(&budget, "2001:db8:0:1::1");
    let _request = holding(&slow, 100 * KIB);
    advance(Duration::from_secs(10)).await;
    let flood: Vec<_> = (0..500).map(|n| unknown(&budget, &format!("2001:db8::{n:x}"))).collect();
    assert!(!slow.is_evicted());
    assert!(flood.iter().filter(|account| !account.is_evicted()).count() < 100);
}

#[test]
fn unknown_requests_are_rejected_while_evicted_ones_are_not_released() {
    let budget = Budget::new(LIMITS);
    let evicted = holding(&unknown(&budget, "127.0.0.1"), 2 * MIB);
    let next = unknown(&budget, "127.0.0.1");
    assert_eq!(next.charge().add_request(KIB), Err(OverBudget));
    drop(evicted);
    assert_eq!(next.charge().add_request(KIB), Ok(()));
}

#[test]
fn each_user_leaves_room_for_the_next() {
    let budget = Budget::new(LIMITS);
    let mut charges = Vec::new();
    for (name, expected_mib) in [("ada", 11), ("bob", 2)] {
        let account = user(&budget, name);
        let mut charge = account.charge();
        while charge.add_request(KIB).is_ok() {}
        assert_eq!(charge.bytes() / MIB, expected_mib, "{name}");
        assert_eq!(user(&budget, name).charge().add_request(KIB), Err(OverBudget));
        charges.push(charge);
    }
    assert_eq!(user(&budget, "node").charge().add_input(256 * KIB), Ok(()));
    assert_eq!((usage(&budget).1.rejected_requests, usage(&budget).1.evicted_connections), (4, 0));
    drop(charges);
    assert_eq!(usage(&budget).1.bytes, 0);
}

#[test]
fn the_input_of_a_user_has_a_limit_of_its_own() {
    let budget = Budget::new(LIMITS);
    let mut bodies = user(&budget, "ada").charge();
    bodies.add_input(4 * MIB).unwrap();
    let mut another = user(&budget, "ada").charge();
    assert_eq!((another.add_request(KIB), another.add_input(1)), (Ok(()), Err(OverBudget)));
    assert_eq!(user(&budget, "bob").charge().add_input(MIB), Ok(()));
}

#[test]
fn unread_responses_evict_the_user_who_holds_most() {
    let budget = Budget::new(LIMITS);
    let node = user(&budget, "node");
    let _list = holding(&node, 4 * MIB);
    let tenant: Vec<_> = (0..13).map(|_| user(&budget, "tenant")).collect();
    let _unread: Vec<_> = tenant.iter().map(|account| holding(account, MIB)).collect();
    assert!(!node.is_evicted());
    assert_eq!(tenant.iter().filter(|account| account.is_evicted()).count(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_connection_counts_what_it_holds_until_it_lets_go() {
    let unfinished = frame(HEADERS, 0, 1, &[0x82; 16 * KIB]);
    let references = [block("/held"), b"\x40\x01a\x01b".to_vec(), vec![0xbe; 1_000]].concat();
    for (what, frames, bytes_min) in [
        ("a frame", vec![unfinished[..16 * KIB].to_vec()], 12 * KIB),
        ("headers", vec![unfinished, frame(CONTINUATION, 0, 1, &[0x82; 16 * KIB])], 32 * KIB),
        ("references", vec![frame(HEADERS, END_HEADERS, 1, &references)], 100 * KIB),
        ("a body", vec![post(1, "/held"), data(1, 60 * KIB)], 60 * KIB),
        ("a response", vec![initial_window(1), get(1, "/flood")], 8 * KIB),
    ] {
        let budget = Budget::new(LIMITS);
        let mut client = connect(&unknown(&budget, "127.0.0.1")).await;
        let idle_bytes = usage(&budget).0.bytes;
        client.exchange(&frames).await;
        assert!(usage(&budget).0.bytes >= idle_bytes + bytes_min, "{what}");
        if client.served.responders() == 1 {
            client.exchange(&[cancel(1)]).await;
            assert_eq!(usage(&budget).0.bytes, idle_bytes, "{what}");
        }
        drop(client.socket);
        client.served.task.await.unwrap().unwrap();
        assert_eq!(usage(&budget).0.bytes, 0, "{what}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_evicted_connection_closes_and_drops_its_responders() {
    let budget = Budget::new(LIMITS);
    let mut client = connect(&unknown(&budget, "127.0.0.1")).await;
    client.exchange(&[post(1, "/held"), data(1, 60 * KIB)]).await;
    advance(Duration::from_secs(10)).await;
    let _newer = holding(&unknown(&budget, "127.0.0.1"), 960 * KIB);
    assert_eq!(client.exchange(&[]).await, [Closed]);
    assert_eq!(client.served.responders(), 0);
}

#[tokio::test(start_paused = true)]
async fn unfinished_headers_count_as_input_of_their_user() {
    let budget = Budget::new(LIMITS);
    let mut bodies = user(&budget, "ada").charge();
    bodies.add_input(4 * MIB).unwrap();
    let begin = [frame(HEADERS, END_STREAM, 1, &block("/early"))];
    let mut ada = connect(&user(&budget, "ada")).await;
    assert_eq!(ada.exchange(&begin).await, [GoAway(0, ENHANCE_YOUR_CALM), Closed]);
    let mut bob = connect(&user(&budget, "bob")).await;
    assert_eq!(bob.exchange(&begin).await, []);
    assert_eq!(bob.exchange(&[frame(CONTINUATION, END_HEADERS, 1, &[])]).await, [Headers(1, true)]);
}
