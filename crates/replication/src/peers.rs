//! The known state of the other members, whether this member dialed them or they dialed it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use decube_engine::{Clock, Notify};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::options::ReplicationOptions;
use crate::status::PeerStatus;
use crate::wire::{Feed, Member, Progress};

/// The largest number of members that dialed and are remembered.
const STRANGERS_MAX: usize = 64;

/// A member is disconnected after this time without a message. Heartbeats are more frequent.
const SILENCE: Duration = Duration::from_secs(3);

pub(crate) struct Peers {
    clock: Arc<dyn Clock>,
    notify: Arc<dyn Notify>,
    inner: Mutex<Inner>,
}

struct Inner {
    /// By address, as configured.
    dialed: BTreeMap<String, PeerStatus>,
    /// By member id.
    dialers: BTreeMap<u64, Dialer>,
    sessions: u64,
    /// The address of the peer that feeds this member.
    source: Option<String>,
    /// When this member last had everything that its source had, or became one that has a source.
    caught_up_at: Instant,
    /// The wall time of the state that this member has a copy of, as far as that is known.
    copied_at: Option<Duration>,
    /// Whether it has had everything since it was started.
    had_everything: bool,
}

/// A member that dialed.
struct Dialer {
    status: PeerStatus,
    /// The current session. An older one may take a while to end.
    session: u64,
    /// Its feed. Only with frames do its sequence numbers refer to this member's log.
    feed: Feed,
    heard_at: Instant,
}

/// A session of a member that dialed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DialerSession {
    member_id: u64,
    number: u64,
}

impl Peers {
    /// `copied_at`: the wall time of the state that this member has a copy of.
    pub(crate) fn new(options: &ReplicationOptions, copied_at: Option<Duration>) -> Self {
        let peers =
            Self::of(&options.peers, Arc::clone(&options.clock), Arc::clone(&options.notify));
        peers.inner.lock().copied_at = copied_at;
        peers
    }

    fn of(configured: &[String], clock: Arc<dyn Clock>, notify: Arc<dyn Notify>) -> Self {
        let empty = |address: &String| {
            (address.clone(), PeerStatus { address: address.clone(), ..PeerStatus::default() })
        };
        let inner = Inner {
            dialed: configured.iter().map(empty).collect(),
            dialers: BTreeMap::new(),
            sessions: 0,
            source: None,
            caught_up_at: Instant::now(),
            copied_at: None,
            had_everything: false,
        };
        Self { clock, notify, inner: Mutex::new(inner) }
    }

    /// A session with a dialed peer has begun.
    pub(crate) fn reached(&self, address: &str, member: &Member) {
        self.change(|inner, now| {
            let Some(peer) = inner.dialed.get_mut(address) else { return };
            introduce(peer, member, now);
            peer.failures = 0;
            peer.error = String::new();
        });
    }

    /// A dialed peer could not be reached, or its session broke. Returns the number of consecutive
    /// failures, and whether the reason is new.
    pub(crate) fn lost(&self, address: &str, error: &str) -> (u32, bool) {
        let mut failure = (0, false);
        self.change(|inner, _| {
            let Some(peer) = inner.dialed.get_mut(address) else { return };
            peer.connected = false;
            peer.failures = peer.failures.saturating_add(1);
            failure = (peer.failures, peer.error != error);
            error.clone_into(&mut peer.error);
        });
        failure
    }

    /// A dialed peer reported its progress.
    pub(crate) fn heard(&self, address: &str, progress: Progress) {
        let now = self.clock.wall();
        if let Some(peer) = self.inner.lock().dialed.get_mut(address) {
            note(peer, progress, now);
        }
    }

    /// A session with a member that dialed has begun.
    pub(crate) fn dialed_by(&self, member: &Member, feed: Feed) -> DialerSession {
        let mut session = DialerSession { member_id: member.member_id, number: 0 };
        self.change(|inner, now| {
            inner.sessions += 1;
            session.number = inner.sessions;
            let crowded = inner.dialers.len() >= STRANGERS_MAX;
            // A disconnected member with the same address was replaced by this one.
            inner.dialers.retain(|_, Dialer { status, .. }| {
                status.connected || !(crowded || status.address == member.replication_address)
            });
            let dialer = inner.dialers.entry(member.member_id);
            let heard_at = Instant::now();
            let fresh = Dialer { status: PeerStatus::default(), session: 0, feed, heard_at };
            let dialer = dialer.or_insert(fresh);
            (dialer.session, dialer.feed) = (session.number, feed);
            introduce(&mut dialer.status, member, now);
        });
        session
    }

    /// A member that dialed reported its progress. `lag` is the age of the oldest frame that it lacks;
    /// `None` while it receives a dump.
    pub(crate) fn heard_from_dialer(
        &self,
        session: DialerSession,
        progress: Progress,
        lag: Option<Duration>,
    ) {
        let now = self.clock.wall();
        if let Some(Dialer { status, heard_at, .. }) = self.inner.lock().in_session(session) {
            note(status, progress, now);
            status.lag_seconds = lag.map_or(status.lag_seconds, |lag| lag.as_secs_f64());
            *heard_at = Instant::now();
        }
    }

    /// Whether a standby of this member has all frames up to a sequence number. The numbers of
    /// others refer to other logs.
    pub(crate) fn a_standby_has(&self, sequence: u64) -> bool {
        let inner = self.inner.lock();
        let has = |dialer: &Dialer| dialer.status.connected && !dialer.lacks(sequence);
        inner.dialers.values().any(has)
    }

    /// The session of a member that dialed has ended.
    pub(crate) fn dialer_left(&self, session: DialerSession) {
        self.change(|inner, _| {
            if let Some(Dialer { status, .. }) = inner.in_session(session) {
                status.connected = false;
            }
        });
    }

    /// Sets the peer that feeds this member.
    pub(crate) fn set_source(&self, address: Option<&str>) {
        self.change(|inner, _| inner.source = address.map(str::to_owned));
    }

    /// The id and the etcd address of the peer that feeds this member.
    pub(crate) fn source(&self) -> Option<(u64, String)> {
        let inner = self.inner.lock();
        let source = inner.dialed.get(inner.source.as_ref()?)?;
        let address = source.etcd_address.clone();
        (!address.is_empty()).then_some((source.member_id, address))
    }

    /// This member has applied everything from a peer up to a sequence number. Only the progress of
    /// the peer that feeds it counts.
    pub(crate) fn applied(&self, address: &str, sequence: u64) {
        let now = self.clock.wall();
        let mut inner = self.inner.lock();
        let source = inner.source.as_ref().filter(|source| *source == address);
        let source = source.and_then(|address| inner.dialed.get(address));
        if source.is_some_and(|source| source.sequence <= sequence) {
            inner.catch_up(now);
        }
    }

    /// Whether this member has had all data of a primary since it was started.
    pub(crate) fn had_everything(&self) -> bool {
        self.inner.lock().had_everything
    }

    /// The wall time of the state that this member has a copy of; `None` if that is not known.
    pub(crate) fn copied_at(&self) -> Option<Duration> {
        self.inner.lock().copied_at
    }

    /// Why no peer replicates to this member, as the end of a sentence.
    pub(crate) fn why_not_fed(&self) -> String {
        let inner = self.inner.lock();
        let failed = inner.dialed.values().filter(|peer| !peer.error.is_empty());
        let failed: Vec<_> =
            failed.map(|peer| format!("{}: {}", peer.address, peer.error)).collect();
        match (inner.dialed.is_empty(), failed.is_empty()) {
            (true, _) => "node.peer_addresses names no peer".to_owned(),
            (_, true) => "no peer is a primary".to_owned(),
            _ => failed.join("; "),
        }
    }

    /// This member was the primary until now, so it had everything until now.
    pub(crate) fn stepped_down(&self) {
        let now = self.clock.wall();
        self.inner.lock().catch_up(now);
    }

    /// The time since this member had everything that its source has.
    pub(crate) fn lag(&self, sequence: u64) -> Duration {
        self.lag_at(sequence, Instant::now())
    }

    fn lag_at(&self, sequence: u64, now: Instant) -> Duration {
        let inner = self.inner.lock();
        let source = inner.source.as_ref().and_then(|address| inner.dialed.get(address));
        if source.is_some_and(|source| source.sequence <= sequence) {
            return Duration::ZERO;
        }
        now.saturating_duration_since(inner.caught_up_at)
    }

    /// The peer that feeds this member, and all peers. Two entries for one member are merged: they have
    /// the same member id or, if it was never reached, the same address. `sequence` is the last one of
    /// this member's log, `leads` its term if it is the primary.
    pub(crate) fn all(
        &self,
        sequence: u64,
        leads: Option<u64>,
    ) -> (Option<PeerStatus>, Vec<PeerStatus>) {
        let (primary, mut peers) = self.all_at(sequence, Instant::now());
        let now = self.clock.wall();
        for peer in peers.iter_mut().filter(|_| leads.is_some()) {
            // Usually the previous primary, which never copied this log.
            let lacks = peer.sequence < sequence || leads.is_some_and(|term| peer.term < term);
            if !peer.connected && lacks && peer.last_heartbeat_s > 0 {
                let silent = now.saturating_sub(Duration::from_secs(peer.last_heartbeat_s));
                peer.lag_seconds = peer.lag_seconds.max(silent.as_secs_f64());
            }
        }
        (primary, peers)
    }

    fn all_at(&self, sequence: u64, now: Instant) -> (Option<PeerStatus>, Vec<PeerStatus>) {
        let inner = self.inner.lock();
        let dialers = inner.dialers.iter();
        let dialers = dialers.map(|(id, dialer)| (*id, dialer.status_at(sequence, now)));
        let mut dialers: BTreeMap<_, _> = dialers.collect();
        let mut peers: Vec<_> = inner.dialed.values().cloned().collect();
        for peer in &mut peers {
            let known = dialers.remove(&peer.member_id);
            let known = known.or_else(|| {
                let same = |status: &PeerStatus| status.address == peer.address;
                let id = dialers.iter().find(|(_, status)| !peer.connected && same(status))?.0;
                let id = *id;
                dialers.remove(&id)
            });
            if let Some(dialer) = known {
                merge(peer, dialer);
            }
        }
        let source = inner.source.as_ref();
        let primary = source.and_then(|address| peers.iter().find(|peer| peer.address == *address));
        let primary = primary.cloned();
        peers.extend(dialers.into_values());
        (primary, peers)
    }

    fn change(&self, change: impl FnOnce(&mut Inner, Duration)) {
        let now = self.clock.wall();
        change(&mut self.inner.lock(), now);
        self.notify.notify();
    }
}

impl Inner {
    fn catch_up(&mut self, now: Duration) {
        self.caught_up_at = Instant::now();
        self.copied_at = Some(now);
        self.had_everything = true;
    }

    /// The member of a session, unless it has a newer one.
    fn in_session(&mut self, session: DialerSession) -> Option<&mut Dialer> {
        let dialer = self.dialers.get_mut(&session.member_id)?;
        (dialer.session == session.number).then_some(dialer)
    }
}

impl Dialer {
    /// Whether it may lack frames up to a sequence number.
    fn lacks(&self, sequence: u64) -> bool {
        self.feed != Feed::Frames || self.status.sequence < sequence
    }

    /// Its current state. If it is silent and lacks frames, its lag is the time since its last message.
    fn status_at(&self, sequence: u64, now: Instant) -> PeerStatus {
        let mut status = self.status.clone();
        let silent = now.saturating_duration_since(self.heard_at);
        if self.feed != Feed::None && self.lacks(sequence) && silent > SILENCE {
            status.lag_seconds = status.lag_seconds.max(silent.as_secs_f64());
        }
        status
    }
}

/// Merges the state of a member that dialed into the state of the same member as it was dialed.
fn merge(peer: &mut PeerStatus, dialer: PeerStatus) {
    if peer.member_id != dialer.member_id {
        let (address, error) = (std::mem::take(&mut peer.address), std::mem::take(&mut peer.error));
        *peer = PeerStatus { address, error, failures: peer.failures, ..dialer };
        return;
    }
    peer.connected |= dialer.connected;
    peer.lag_seconds = dialer.lag_seconds;
    if dialer.last_heartbeat_s > peer.last_heartbeat_s || dialer.sequence > peer.sequence {
        peer.last_heartbeat_s = peer.last_heartbeat_s.max(dialer.last_heartbeat_s);
        (peer.sequence, peer.revision) = (dialer.sequence, dialer.revision);
        (peer.role, peer.term) = (dialer.role, dialer.term);
    }
}

fn introduce(peer: &mut PeerStatus, member: &Member, now: Duration) {
    let member_role = member.member_role();
    if peer.address.is_empty() {
        peer.address.clone_from(&member.replication_address);
    }
    peer.member_id = member.member_id;
    peer.name.clone_from(&member.name);
    peer.role = member_role.role;
    peer.term = member_role.term();
    peer.rest_address.clone_from(&member.rest_address);
    peer.grpc_address.clone_from(&member.grpc_address);
    peer.etcd_address.clone_from(&member.etcd_address);
    peer.connected = true;
    let progress = Progress { sequence: member.last_sequence, revision: member.revision };
    note(peer, progress, now);
}

fn note(peer: &mut PeerStatus, progress: Progress, now: Duration) {
    peer.sequence = progress.sequence;
    peer.revision = progress.revision;
    peer.last_heartbeat_s = now.as_secs();
}

#[cfg(test)]
#[path = "peers_tests.rs"]
mod tests;
