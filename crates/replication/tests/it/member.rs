//! A member under test: its disk, its store and its replication.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use bytes::Bytes;
use decube_engine::vfs::{Crash, Faulty, Vfs};
use decube_engine::{
    Command, Engine, Error, LogLocation, Notify, Options, Outcome, PutRequest, Revision, Role,
    Storage, SystemClock,
};
use decube_replication::{Addresses, Replication, ReplicationOptions, ReplicationStatus};
use decube_tls::{ClientTls, ServerLimits, ServerTls, TlsFiles};
use parking_lot::Mutex;

use crate::link::Link;

/// The longest wait on a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);

/// The interval between two checks of a condition.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

pub(crate) struct Member {
    pub(crate) name: &'static str,
    pub(crate) disk: Faulty,
    pub(crate) link: Link,
    pub(crate) peers: Vec<String>,
    pub(crate) token: Option<&'static str>,
    /// For its peer port and for connections to peers.
    pub(crate) tls: Option<TlsFiles>,
    pub(crate) peer_timeout: Duration,
    pub(crate) retry_interval: Duration,
    /// A layer between the store and the disk.
    pub(crate) detour: Option<Arc<dyn Vfs>>,
    /// Changes the options of the store.
    pub(crate) settings: fn(&mut Options),
    running: Option<(Engine, Replication)>,
}

/// The notifications of a member.
struct Notices(Mutex<Sender<()>>);

impl Notify for Notices {
    fn notify(&self) {
        let _ = self.0.lock().send(());
    }
}

impl Member {
    pub(crate) fn new(name: &'static str, seed: u64, link: &Link, peers: &[&Link]) -> Self {
        Self {
            name,
            disk: Faulty::new(seed),
            link: link.clone(),
            peers: peers.iter().map(|link| link.address()).collect(),
            token: Some("secret"),
            tls: None,
            peer_timeout: Duration::from_secs(10),
            retry_interval: Duration::from_millis(20),
            detour: None,
            settings: |_| {},
            running: None,
        }
    }

    /// The options of its store.
    pub(crate) fn store_options(&self) -> Options {
        let dir = PathBuf::from("/store");
        let straight = || Arc::new(self.disk.clone()) as Arc<dyn Vfs>;
        let vfs = self.detour.clone().unwrap_or_else(straight);
        let location = LogLocation { log_dir: dir.clone(), checkpoint_dir: dir, vfs };
        let mut options = Options::new(Storage::Log(location));
        options.segment_bytes = 256 << 10;
        options
    }

    pub(crate) fn start(&mut self, role: Role) {
        self.open(role);
        self.replication().join();
    }

    /// Starts it without connecting to its peers.
    pub(crate) fn open(&mut self, role: Role) {
        let mut options = self.store_options();
        options.role = role;
        (self.settings)(&mut options);
        let engine = Engine::open(options).expect("the store opens");
        let (notify, _) = notifier();
        let replication = Replication::open(engine.clone(), self.options(notify));
        let replication = replication.expect("replication starts");
        self.link.leads_to(Some(replication.local_address()));
        self.running = Some((engine, replication));
    }

    fn options(&self, notify: Arc<dyn Notify>) -> ReplicationOptions {
        ReplicationOptions {
            listen: "127.0.0.1:0".parse().expect("an address"),
            peers: self.peers.clone(),
            token: self.token.map(str::to_owned),
            server_tls: self.tls.clone().map(|files| {
                ServerTls::open(files, ServerLimits::default()).expect("good certificates")
            }),
            client_tls: self.tls.clone().map(|files| ClientTls::open(files).expect("good ones")),
            tls_reload_interval: Duration::from_secs(3),
            name: self.name.to_owned(),
            addresses: Addresses { replication: self.link.address(), ..Addresses::default() },
            peer_timeout: self.peer_timeout,
            retry_interval: self.retry_interval,
            max_retries: 3,
            window_bytes: 8 << 20,
            clock: Arc::new(SystemClock::new()),
            notify,
        }
    }

    pub(crate) fn options_for_another(&self) -> ReplicationOptions {
        self.options(notifier().0)
    }

    pub(crate) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    pub(crate) fn engine(&self) -> &Engine {
        &self.running.as_ref().expect("it runs").0
    }

    pub(crate) fn replication(&self) -> &Replication {
        &self.running.as_ref().expect("it runs").1
    }

    pub(crate) fn status(&self) -> ReplicationStatus {
        self.replication().status()
    }

    /// Stops it like `SIGTERM`.
    pub(crate) fn stop(&mut self) {
        self.link.leads_to(None);
        let (engine, replication) = self.running.take().expect("it runs");
        replication.stop();
        engine.close();
    }

    /// Stops it like `kill -9`: only data on the disk remains.
    pub(crate) fn kill(&mut self) {
        self.link.leads_to(None);
        let disk = self.disk.crash(Crash::Process);
        self.running = None;
        self.disk = disk;
    }

    pub(crate) fn put(&self, key: &str, value: &str) -> Result<i64, Error> {
        let (key, value) = (Bytes::from(key.to_owned()), Bytes::from(value.to_owned()));
        let put = PutRequest { key, value, ..PutRequest::default() };
        match self.engine().execute(Command::Put(put))? {
            Outcome::Put(result) => Ok(result.revision.0),
            other => panic!("a put was answered by {other:?}"),
        }
    }

    pub(crate) fn put_many(&self, prefix: &str, count: usize) {
        for number in 0..count {
            let key = format!("{prefix}{}", number % 50);
            self.put(&key, &"x".repeat(100)).expect("the primary takes writes");
        }
    }

    pub(crate) fn sequence(&self) -> u64 {
        self.engine().status().log_sequence
    }
}

pub(crate) fn notifier() -> (Arc<dyn Notify>, Receiver<()>) {
    let (sender, notifications) = channel();
    (Arc::new(Notices(Mutex::new(sender))), notifications)
}

/// Two members that dial each other.
pub(crate) fn pair(seed: u64) -> (Member, Member) {
    let (a, b) = (Link::new(), Link::new());
    let first = Member::new("first", seed, &a, &[&b]);
    let second = Member::new("second", seed + 1_000, &b, &[&a]);
    (first, second)
}

/// A primary and a standby with the same data.
pub(crate) fn running_pair(seed: u64) -> (Member, Member) {
    let (mut primary, mut standby) = pair(seed);
    primary.start(Role::Primary);
    standby.start(Role::Standby);
    primary.put_many("first", 20);
    wait_until_equal(&primary, &standby);
    (primary, standby)
}

/// Waits until a condition holds.
pub(crate) fn wait_until(what: &str, members: &[&Member], mut so: impl FnMut() -> bool) {
    let (_sender, notifications) = channel::<()>();
    let looks = PATIENCE.as_millis() / POLL_INTERVAL.as_millis();
    for _ in 0..looks {
        if so() {
            return;
        }
        let _ = notifications.recv_timeout(POLL_INTERVAL);
    }
    let states: Vec<_> = members.iter().map(|member| (member.name, member.status())).collect();
    panic!("never: {what}; {states:#?}");
}

pub(crate) fn wait_until_equal(primary: &Member, standby: &Member) {
    wait_until("the standby has all data of the primary", &[primary, standby], || {
        // Logs of different terms may have the same length.
        let same_term = primary.engine().log_term() == standby.engine().log_term();
        let (ours, theirs) = (primary.engine().status(), standby.engine().status());
        same_term
            && (ours.cluster_id, ours.log_sequence) == (theirs.cluster_id, theirs.log_sequence)
            && standby.status().primary.is_some()
    });
    let hash = |member: &Member| member.engine().hash_kv(Revision(0)).expect("a hash");
    assert_eq!(hash(primary), hash(standby));
    assert_eq!(primary.engine().leases(), standby.engine().leases());
}
