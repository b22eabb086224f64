//! The protocol as a state machine, without sockets and clocks.
//!
//! foca decides who is alive (SWIM with suspicion). This module adds what foca leaves open:
//! metadata, members that left, signs of life over TCP, and limits. Callers pass the time and all
//! input, and then take the [`Action`]s.
//!
//! Times here exclude pauses of this process. Otherwise a member that was stopped for a minute would
//! take all others for silent.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use foca::{Codec, Config, Foca, Member, Message, NoCustomBroadcast, PeriodicParams, State, Timer};
use rand::SeedableRng;
use rand::rngs::SmallRng;
use rand::seq::IteratorRandom;

use crate::batch::{MEMBERS_MAX, Metadata, MetadataVersion};
use crate::codec::SwimCodec;
use crate::contacts::Contacts;
use crate::effects::Effects;
use crate::identity::MemberId;
use crate::options::Timing;
use crate::peers::{Peer, PeerState, Peers};
use crate::rejections::Rejection;
use crate::rejoin::Rejoins;

/// The largest message of the protocol. With the frame around it, it fits into one packet.
const MESSAGE_BYTES_MAX: usize = 1340;
/// Other members that repeat a probe.
const INDIRECT_PROBES: usize = 3;
/// How often a member passes on a change. memberlist's number for 64 members.
const TRANSMISSIONS: u8 = 8;
/// Members that get changes at once, and how often per probe interval.
const GOSSIP_MEMBERS: usize = 3;
const GOSSIPS_PER_PROBE: u32 = 5;
/// Probe intervals between two exchanges with a random member.
const PROBES_PER_EXCHANGE: u32 = 3;

/// The start of this process, in its own time. Other members report signs of life from before it.
const START: Duration = Duration::from_hours(48);

/// An IO operation that the caller must perform.
#[derive(Clone, Debug)]
pub(crate) enum Action {
    /// Send a message over UDP.
    Send { to: Arc<str>, message: Vec<u8> },
    /// Connect over TCP and exchange batches: [`Protocol::greet`], then [`Protocol::conclude`] until it
    /// returns none, or [`Protocol::fail_contact`].
    Contact { to: Arc<str> },
}

/// An address to join, and the member that responded there.
pub(crate) struct Seed {
    pub(crate) address: Arc<str>,
    pub(crate) member: Option<Arc<str>>,
}

pub(crate) struct Protocol {
    pub(crate) foca: Foca<MemberId, SwimCodec, SmallRng, NoCustomBroadcast>,
    pub(crate) effects: Effects,
    pub(crate) peers: Peers,
    pub(crate) contacts: Contacts,
    pub(crate) seeds: Vec<Seed>,
    pub(crate) metadata: Metadata,
    pub(crate) has_left: bool,
    pub(crate) timing: Timing,
    pub(crate) rejoins: Rejoins,
    actions: Vec<Action>,
    rng: SmallRng,
    next_exchange: Duration,
    /// Time that this process was stopped.
    paused: Duration,
    messages_sent: u64,
}

impl Protocol {
    pub(crate) fn new(id: MemberId, timing: Timing, metadata: Bytes, seed: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let version = MetadataVersion { generation: id.generation, counter: 1 };
        Self {
            foca: Foca::new(id, config(&timing), SmallRng::from_rng(&mut rng), SwimCodec),
            effects: Effects::new(START),
            peers: Peers::default(),
            contacts: Contacts::default(),
            seeds: Vec::new(),
            metadata: Metadata { version, content: metadata },
            has_left: false,
            timing,
            rejoins: Rejoins::default(),
            actions: Vec::new(),
            rng,
            next_exchange: START,
            paused: Duration::ZERO,
            messages_sent: 0,
        }
    }

    pub(crate) fn address(&self) -> &str {
        &self.foca.identity().address
    }

    /// When [`Protocol::advance`] must be called.
    pub(crate) fn deadline(&self) -> Duration {
        let timers = self.effects.deadline();
        let contacts = self.contacts.deadline(self.effects.now);
        let all = [timers, contacts, self.rejoin_at()];
        let next = all.into_iter().flatten().fold(self.next_exchange, Duration::min);
        (next + self.paused).saturating_sub(START)
    }

    /// Sets the time, and skips a pause of this process: its timers were due long ago.
    pub(crate) fn set_time(&mut self, now: Duration) {
        let late = now.saturating_sub(self.deadline());
        if late > self.timing.probe_timeout {
            self.paused += late;
        }
        self.effects.now = self.effects.now.max((now + START).saturating_sub(self.paused));
    }

    /// Does everything that is due, and returns what the caller must do.
    pub(crate) fn advance(&mut self, now: Duration) -> Vec<Action> {
        self.set_time(now);
        if self.has_left {
            return Vec::new();
        }
        while let Some(timer) = self.effects.take_timer() {
            if let (Timer::SendIndirectProbe { .. }, Some(ping)) = (&timer, &mut self.effects.ping)
            {
                ping.is_late = true;
            }
            if self.is_refuted(&timer) {
                continue;
            }
            if let Err(error) = self.foca.handle_timer(timer, &mut self.effects) {
                tracing::warn!(%error, "a timer of the gossip protocol failed");
            }
        }
        self.rejoin_if_dead();
        self.observe();
        if self.next_exchange <= self.effects.now {
            self.next_exchange =
                self.effects.now + self.timing.probe_interval * PROBES_PER_EXCHANGE;
            self.forget();
            self.exchange_with_random();
        }
        self.make_contacts();
        for message in self.effects.take_messages() {
            self.send(&message.to.address, &message.content);
        }
        mem::take(&mut self.actions)
    }

    /// A message arrived over UDP. Call [`Protocol::advance`] afterwards. Only the numbers of
    /// authenticated messages are checked.
    pub(crate) fn receive(
        &mut self,
        now: Duration,
        message: &[u8],
        is_authentic: bool,
    ) -> Result<(), Rejection> {
        self.set_time(now);
        let (number, content) = message.split_first_chunk().ok_or(Rejection::Malformed)?;
        let number = u64::from_be_bytes(*number);
        let sender = SwimCodec.decode_header(content).map_err(|_| Rejection::Malformed)?.src;
        let is_repeated = |peer: &mut Peer| !peer.window.accept(number);
        let known = self.peers.get_mut(&sender);
        let is_known = known.is_some();
        if is_authentic && known.is_some_and(is_repeated) {
            return Err(Rejection::Repeated);
        }
        self.handle(content)?;
        if let Some(peer) = self.peers.get_mut(&sender) {
            peer.datagrams_lost = 0;
            if !is_known {
                peer.window.accept(number);
            }
        }
        Ok(())
    }

    /// Passes a message to foca. It is a sign of life of its sender.
    pub(crate) fn handle(&mut self, message: &[u8]) -> Result<(), Rejection> {
        if self.has_left {
            return Ok(());
        }
        let header = SwimCodec.decode_header(message).map_err(|_| Rejection::Malformed)?;
        if header.src.address == self.foca.identity().address {
            self.count_claim();
            return Ok(());
        }
        // Messages to an earlier life of this member may be repetitions.
        if header.dst != *self.foca.identity() {
            return Ok(());
        }
        let message = self.within_limit(&header.src, message)?;
        let handled = self.foca.handle_data(&message, &mut self.effects);
        self.rejoin_if_dead();
        self.observe();
        handled.map_err(|error| {
            tracing::debug!(%error, from = %header.src.address, "a gossip message was refused");
            Rejection::Malformed
        })?;
        if matches!(header.message, Message::Ack(_)) {
            self.effects.ping.take_if(|ping| ping.message.to == header.src);
        }
        let now = self.effects.now;
        if let Some(peer) = self.peers.get_mut(&header.src) {
            peer.heard_at = now;
        }
        Ok(())
    }

    /// Publishes new metadata.
    pub(crate) fn publish(&mut self, content: Bytes) {
        let generation = self.foca.identity().generation;
        let counter = self.metadata.version.counter + 1;
        self.metadata = Metadata { version: MetadataVersion { generation, counter }, content };
    }

    /// Replaces the addresses to join.
    pub(crate) fn join(&mut self, addresses: Vec<String>) {
        let own = self.address().to_owned();
        let mut known = mem::take(&mut self.seeds);
        for address in addresses.into_iter().filter(|address| *address != own).take(MEMBERS_MAX) {
            let seed = known.iter().position(|seed| *seed.address == *address);
            let seed = seed.map(|at| known.swap_remove(at));
            self.seeds.push(seed.unwrap_or(Seed { address: address.into(), member: None }));
        }
    }

    /// Copies foca's view to the peers.
    pub(crate) fn observe(&mut self) {
        let own = self.foca.identity();
        for member in self.foca.iter_membership_state() {
            if member.id().address != own.address && self.peers.observe(member, self.effects.now) {
                self.contacts.retry(&member.id().address);
            }
        }
        // Other members compare the metadata with the version from an earlier generation.
        if self.metadata.version.generation != own.generation {
            self.metadata.version.generation = own.generation;
        }
    }

    fn send(&mut self, to: &Arc<str>, content: &[u8]) {
        self.messages_sent += 1;
        let message = [&self.messages_sent.to_be_bytes(), content].concat();
        self.actions.push(Action::Send { to: Arc::clone(to), message });
    }

    /// Whether a timer would end a suspicion that its member has refuted. foca does not declare such
    /// a member dead, but reports its death to it.
    fn is_refuted(&self, timer: &Timer<MemberId>) -> bool {
        let Timer::ChangeSuspectToDown { member_id, incarnation, .. } = timer else { return false };
        let suspect = Member::new(member_id.clone(), *incarnation, State::Suspect);
        !self.foca.iter_members().any(|member| *member == suspect)
    }

    /// Forgets members that were down for a day.
    fn forget(&mut self) {
        for id in self.peers.expired(self.effects.now) {
            self.peers.remove(&id);
            // It fails for no timer of this kind.
            let _ = self.foca.handle_timer(Timer::RemoveDown(id), &mut self.effects);
        }
        let (peers, seeds) = (&self.peers, &self.seeds);
        self.contacts.keep(|address| {
            peers.get(address).is_some() || seeds.iter().any(|seed| *seed.address == *address)
        });
    }

    /// Connects to a random living member, and to a random dead one, which may be back.
    fn exchange_with_random(&mut self) {
        for state in [PeerState::Alive, PeerState::Dead] {
            let peers = self.peers.by_address.values().filter(|peer| peer.state == state);
            if let Some(address) = peers.map(|peer| &peer.id.address).choose(&mut self.rng) {
                let address = Arc::clone(address);
                self.contact(&address);
            }
        }
    }

    fn make_contacts(&mut self) {
        let late = self.effects.ping.as_ref().filter(|ping| ping.is_late);
        let late = late.map(|ping| &ping.message.to);
        let selected = self.peers.by_address.values().filter(|peer| {
            peer.state == PeerState::Suspect
                || peer.state == PeerState::Alive
                    && (peer.has < self.metadata.version || late == Some(&peer.id))
        });
        let selected = selected.map(|peer| &peer.id.address);
        let unknown = self.seeds.iter().filter(|seed| !self.is_joined(seed));
        let unknown = unknown.map(|seed| &seed.address);
        let addresses: Vec<Arc<str>> = selected.chain(unknown).cloned().collect();
        for address in addresses {
            self.contact(&address);
        }
    }

    pub(crate) fn is_joined(&self, seed: &Seed) -> bool {
        let member = seed.member.as_ref().unwrap_or(&seed.address);
        **member == *self.address() || self.peers.is_active(member)
    }

    fn contact(&mut self, to: &Arc<str>) {
        if self.contacts.start(to, self.effects.now) {
            self.actions.push(Action::Contact { to: Arc::clone(to) });
        }
    }
}

fn config(timing: &Timing) -> Config {
    Config {
        probe_period: timing.probe_interval,
        probe_rtt: timing.probe_timeout,
        num_indirect_probes: INDIRECT_PROBES.try_into().expect("it is not zero"),
        max_transmissions: TRANSMISSIONS.try_into().expect("it is not zero"),
        suspect_to_down_after: timing.suspicion,
        // `forget` removes them.
        remove_down_after: None,
        max_packet_size: MESSAGE_BYTES_MAX.try_into().expect("it is not zero"),
        notify_down_members: true,
        // Connections do both.
        periodic_announce: None,
        periodic_announce_to_down_members: None,
        periodic_gossip: Some(PeriodicParams {
            frequency: timing.probe_interval / GOSSIPS_PER_PROBE,
            num_members: GOSSIP_MEMBERS.try_into().expect("it is not zero"),
        }),
    }
}
