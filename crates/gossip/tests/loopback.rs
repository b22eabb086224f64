//! Members with real sockets, on the loopback interface.

use std::sync::Arc;
use std::time::Duration;

use decube_gossip::{Gossip, GossipError, Options, PeerState, PeerView, Rejection, Timing};
use parking_lot::{Condvar, Mutex};

const PATIENCE: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Counts changes, for waiting.
#[derive(Default)]
struct ChangeCounter {
    count: Mutex<u64>,
    changed: Condvar,
}

struct Member {
    gossip: Gossip,
    changes: Arc<ChangeCounter>,
}

fn options(advertise: &str, generation: u64) -> Options {
    Options {
        listen: ([127, 0, 0, 1], 0).into(),
        advertise: advertise.into(),
        label: "test".into(),
        generation,
        timing: Timing {
            probe_interval: Duration::from_millis(100),
            probe_timeout: Duration::from_millis(50),
            suspicion: Duration::from_millis(400),
        },
    }
}

fn start_with(options: &Options, keys: &[Vec<u8>], metadata: &str) -> Member {
    let changes = Arc::new(ChangeCounter::default());
    let on_change = {
        let changes = Arc::clone(&changes);
        move || {
            *changes.count.lock() += 1;
            changes.changed.notify_all();
        }
    };
    let gossip = Gossip::start(options, keys, metadata.into(), on_change).expect("it starts");
    Member { gossip, changes }
}

fn start(keys: &[Vec<u8>], metadata: &str) -> Member {
    start_with(&options("127.0.0.1:0", 1), keys, metadata)
}

impl Member {
    fn peers(&self) -> Vec<PeerView> {
        self.gossip.peers().expect("it runs")
    }

    fn address(&self) -> String {
        self.gossip.local_address().to_string()
    }

    /// Waits until frames were rejected for this reason.
    fn wait_for_rejection(&self, reason: Rejection) {
        let mut count = self.changes.count.lock();
        let mut tries = 0;
        while self.rejected(reason) == 0 {
            // Nothing announces a rejection.
            self.changes.changed.wait_for(&mut count, POLL_INTERVAL);
            tries += 1;
            assert!(tries < 3_000, "{reason:?}: {:?}", self.gossip.statistics());
        }
    }

    /// Waits until the peers match.
    fn wait(&self, what: &str, matches_filter: impl Fn(&[PeerView]) -> bool) {
        let mut count = self.changes.count.lock();
        while !matches_filter(&self.peers()) {
            let waited = self.changes.changed.wait_for(&mut count, PATIENCE);
            assert!(!waited.timed_out(), "{what}: {:?}", self.peers());
        }
    }

    fn wait_for_metadata(&self, metadata: &str) {
        let matches_filter =
            |peers: &[PeerView]| peers.iter().any(|peer| peer.metadata == metadata.as_bytes());
        self.wait(metadata, matches_filter);
    }

    fn rejected(&self, reason: Rejection) -> u64 {
        let rejected = self.gossip.statistics().frames_rejected;
        rejected.into_iter().filter(|(known, _)| *known == reason).map(|(_, count)| count).sum()
    }
}

#[test]
fn members_exchange_metadata_and_see_who_left() {
    let key = vec![7; 32];
    let members = ["a", "b", "c"].map(|metadata| start(std::slice::from_ref(&key), metadata));
    let [a, b, c] = &members;
    b.gossip.join(vec![a.address()]);
    c.gossip.join(vec![a.address(), c.address()]);
    for member in &members {
        member.wait("all alive", |peers| {
            peers.len() == 2 && peers.iter().all(|peer| peer.state == PeerState::Alive)
        });
    }
    b.wait_for_metadata("c");
    c.gossip.publish("new".into()).unwrap();
    a.wait_for_metadata("new");
    b.wait_for_metadata("new");
    let left = c.address();
    c.gossip.close();
    for member in [a, b] {
        member.wait("left", |peers| {
            peers.iter().any(|peer| peer.address == left && peer.state == PeerState::Left)
        });
    }
}

#[test]
fn members_are_found_by_host_name() {
    let [a, b] = ["a", "b"].map(|metadata| start_with(&options("localhost:0", 1), &[], metadata));
    let name = format!("localhost:{}", a.gossip.local_address().port());
    b.gossip.join(vec![name.clone(), "no port".into()]);
    a.wait_for_metadata("b");
    b.wait("named", |peers| peers.iter().any(|peer| peer.address == name && peer.metadata == "a"));
}

#[test]
fn a_port_in_use_is_named() {
    let a = start(&[], "");
    let mut options = options("127.0.0.1:0", 1);
    options.listen = a.gossip.local_address();
    let Err(error) = Gossip::start(&options, &[], Vec::new(), || {}) else { panic!("it started") };
    assert!(matches!(error, GossipError::AddressInUse { protocol: "TCP", .. }), "{error}");
    assert!(error.to_string().contains(&a.address()), "{error}");
}

#[test]
fn frames_of_strangers_are_rejected_with_the_reason() {
    let (key, other) = (vec![1; 32], vec![2; 32]);
    let member = start(std::slice::from_ref(&key), "member");
    let plain = start(&[], "plain");
    let foreign = start(&[other], "foreign");
    let elsewhere = Options { label: "elsewhere".into(), ..options("127.0.0.1:0", 1) };
    let elsewhere = start_with(&elsewhere, &[key], "elsewhere");
    for (stranger, reason) in [
        (&plain, Rejection::NotEncrypted),
        (&foreign, Rejection::UnknownKey),
        (&elsewhere, Rejection::OtherCluster),
    ] {
        stranger.gossip.join(vec![member.address()]);
        member.wait_for_rejection(reason);
        assert!(stranger.peers().is_empty());
    }
    member.gossip.join(vec![plain.address()]);
    plain.wait_for_rejection(Rejection::NoKeys);
    assert!(member.peers().is_empty());
}
