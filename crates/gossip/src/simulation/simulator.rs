//! A network of members with a simulated clock. Everything follows from the seed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::batch::{Batch, decode_metadata, encode_metadata};
use crate::identity::MemberId;
use crate::options::Timing;
use crate::peers::PeerState;
use crate::protocol::{Action, Protocol};

/// A packet needs at most this time.
const LATENCY_MAX: Duration = Duration::from_micros(800);
/// A connection without a response fails after this time.
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(5);

enum Event {
    Wake { member: usize },
    Datagram { from: usize, to: usize, message: Vec<u8> },
    Dial { contact: Contact },
    Request { contact: Contact, batch: Batch },
    Response { contact: Contact, batch: Batch },
    Fail { contact: Contact },
}

/// A connection, which ends with the process of either side.
#[derive(Clone)]
struct Contact {
    from: usize,
    address: Arc<str>,
    to: Option<usize>,
    lives: (u32, u32),
}

struct Member {
    protocol: Option<Protocol>,
    /// Counts its processes.
    lives: u32,
    wake_at: Duration,
    is_paused: bool,
    /// Datagrams that arrived during the pause.
    waiting: Vec<Vec<u8>>,
}

pub(crate) struct Simulator {
    pub(crate) now: Duration,
    /// The share of datagrams that are lost.
    pub(crate) loss: f64,
    /// Members of one side of a partition; nothing passes between the sides.
    pub(crate) apart: BTreeSet<usize>,
    pub(crate) timing: Timing,
    members: Vec<Member>,
    events: BTreeMap<(Duration, u64), Event>,
    events_made: u64,
    pub(crate) random: SmallRng,
    pub(crate) rejected: u64,
    /// Datagrams and connections of all members.
    pub(crate) actions: u64,
}

pub(crate) fn address(member: usize) -> String {
    format!("10.0.0.{member}:7980")
}

fn index(address: &str) -> Option<usize> {
    address.strip_prefix("10.0.0.")?.strip_suffix(":7980")?.parse().ok()
}

impl Simulator {
    /// Starts members that join the first.
    pub(crate) fn new(seed: u64, count: usize) -> Self {
        let mut sim = Self {
            now: Duration::from_secs(1_000),
            loss: 0.0,
            apart: BTreeSet::new(),
            timing: Timing::default(),
            members: Vec::new(),
            events: BTreeMap::new(),
            events_made: 0,
            rejected: 0,
            actions: 0,
            random: SmallRng::seed_from_u64(seed),
        };
        for member in 0..count {
            sim.start(member, &format!("card {member}"));
            sim.join(member, &[0]);
        }
        sim
    }

    /// Starts a process of a member. An earlier one ends without notice.
    pub(crate) fn start(&mut self, member: usize, metadata: &str) {
        let generation = u64::try_from(self.now.as_millis()).unwrap();
        self.start_as(member, metadata, MemberId { address: address(member).into(), generation });
    }

    pub(crate) fn start_as(&mut self, member: usize, metadata: &str, id: MemberId) {
        if member == self.members.len() {
            let (protocol, waiting) = (None, Vec::new());
            let wake_at = Duration::MAX;
            self.members.push(Member { protocol, lives: 0, wake_at, is_paused: false, waiting });
        }
        let metadata = Bytes::copy_from_slice(metadata.as_bytes());
        let protocol = Protocol::new(id, self.timing, metadata, self.random.random());
        let state = &mut self.members[member];
        (state.protocol, state.is_paused) = (Some(protocol), false);
        state.lives += 1;
        state.waiting.clear();
        self.act(member);
    }

    pub(crate) fn kill(&mut self, member: usize) {
        self.members[member].protocol = None;
    }

    pub(crate) fn is_running(&self, member: usize) -> bool {
        self.members[member].protocol.is_some() && !self.members[member].is_paused
    }

    pub(crate) fn is_paused(&self, member: usize) -> bool {
        self.members[member].protocol.is_some() && self.members[member].is_paused
    }

    pub(crate) fn pause(&mut self, member: usize) {
        self.members[member].is_paused = true;
    }

    pub(crate) fn resume(&mut self, member: usize) {
        let now = self.now;
        self.members[member].is_paused = false;
        for message in std::mem::take(&mut self.members[member].waiting) {
            let _ = self.protocol(member).receive(now, &message, true);
        }
        self.act(member);
    }

    pub(crate) fn join(&mut self, member: usize, seeds: &[usize]) {
        let seeds = seeds.iter().map(|seed| address(*seed)).collect();
        self.protocol(member).join(seeds);
        self.act(member);
    }

    pub(crate) fn publish(&mut self, member: usize, metadata: &str) {
        self.protocol(member).publish(Bytes::copy_from_slice(metadata.as_bytes()));
        self.act(member);
    }

    /// Lets a member leave; its process ends when the others were told.
    pub(crate) fn leave(&mut self, member: usize) {
        let others = self.protocol(member).leave();
        for to in others {
            self.perform(member, Action::Contact { to });
        }
        self.run_for(Duration::from_millis(10));
        self.kill(member);
    }

    pub(crate) fn protocol(&mut self, member: usize) -> &mut Protocol {
        self.members[member].protocol.as_mut().expect("it runs")
    }

    /// How `member` sees `other`: its state, metadata and silence.
    pub(crate) fn view(
        &mut self,
        member: usize,
        other: usize,
    ) -> Option<(PeerState, Bytes, Duration)> {
        let now = self.now;
        let protocol = self.protocol(member);
        protocol.set_time(now);
        let peer = protocol.peers.get(&address(other))?;
        let silent = protocol.effects.now.saturating_sub(peer.heard_at);
        Some((peer.state, peer.current_metadata(), silent))
    }

    /// Whether all running members see each other alive, with the current metadata.
    pub(crate) fn is_agreed(&mut self) -> bool {
        let running: Vec<usize> =
            (0..self.members.len()).filter(|member| self.is_running(*member)).collect();
        running.iter().all(|other| {
            let metadata = self.protocol(*other).metadata.content.clone();
            running.iter().filter(|member| *member != other).all(|member| {
                let view = self.view(*member, *other);
                view.is_some_and(|(state, seen, _)| state == PeerState::Alive && seen == metadata)
            })
        })
    }

    /// Whether all running members see this one in this state.
    pub(crate) fn all_see(&mut self, other: usize, state: PeerState) -> bool {
        (0..self.members.len()).filter(|member| *member != other).all(|member| {
            !self.is_running(member) || self.view(member, other).is_some_and(|seen| seen.0 == state)
        })
    }

    /// Runs until the condition is true, and returns the time that it took.
    pub(crate) fn run_until(
        &mut self,
        limit: Duration,
        mut is_done: impl FnMut(&mut Self) -> bool,
    ) -> Duration {
        let start = self.now;
        while !is_done(self) {
            assert!(self.now < start + limit, "not after {limit:?}");
            self.run_for(Duration::from_millis(1));
        }
        self.now.saturating_sub(start)
    }

    pub(crate) fn run_for(&mut self, duration: Duration) {
        let end = self.now + duration;
        while self.step(end) {}
        self.now = end;
    }

    /// Handles the next event, unless it is after `end`.
    fn step(&mut self, end: Duration) -> bool {
        let Some(next) = self.events.first_entry().filter(|next| next.key().0 <= end) else {
            return false;
        };
        self.now = next.key().0;
        let event = next.remove();
        self.handle(event);
        true
    }

    fn handle(&mut self, event: Event) {
        let now = self.now;
        match event {
            Event::Wake { member } => {
                if self.is_running(member) && self.members[member].wake_at <= self.now {
                    self.act(member);
                }
            }
            Event::Datagram { from, to, message } => {
                if !self.can_pass(from, to) {
                    return;
                }
                if self.members[to].is_paused {
                    self.members[to].waiting.push(message);
                } else if self.is_running(to) {
                    let received = self.protocol(to).receive(now, &message, true);
                    self.rejected += u64::from(received.is_err());
                    self.act(to);
                }
            }
            Event::Dial { contact } => {
                if self.is_open(&contact) {
                    let batch = self.protocol(contact.from).greet(now, &contact.address);
                    self.after_latency(Event::Request { contact, batch: transported(&batch) });
                } else {
                    self.fail(contact);
                }
            }
            Event::Request { contact, batch } => match contact.to {
                Some(to) if self.is_open(&contact) => {
                    let batch = self.protocol(to).respond(now, batch);
                    self.act(to);
                    self.after_latency(Event::Response { contact, batch: transported(&batch) });
                }
                _ => self.fail(contact),
            },
            Event::Response { contact, batch } => {
                if !self.is_open(&contact) {
                    return self.fail(contact);
                }
                let (from, address) = (contact.from, Arc::clone(&contact.address));
                if let Some(batch) = self.protocol(from).conclude(now, &address, batch) {
                    self.after_latency(Event::Request { contact, batch: transported(&batch) });
                }
                self.act(from);
            }
            Event::Fail { contact } => {
                if self.members[contact.from].lives == contact.lives.0
                    && self.is_running(contact.from)
                {
                    self.protocol(contact.from).fail_contact(now, &contact.address);
                    self.act(contact.from);
                }
            }
        }
    }

    fn act(&mut self, member: usize) {
        let now = self.now;
        for action in self.protocol(member).advance(now) {
            self.perform(member, action);
        }
        if self.protocol(member).has_left {
            return;
        }
        let deadline = self.protocol(member).deadline();
        self.members[member].wake_at = deadline;
        self.at(deadline, Event::Wake { member });
    }

    fn perform(&mut self, from: usize, action: Action) {
        self.actions += 1;
        match action {
            Action::Send { to, message } => {
                if let Some(to) = index(&to)
                    && !self.random.random_bool(self.loss)
                {
                    self.after_latency(Event::Datagram { from, to, message });
                }
            }
            Action::Contact { to: address } => {
                let to = index(&address).filter(|to| *to < self.members.len());
                let lives = |member: usize| self.members[member].lives;
                let lives = (lives(from), to.map_or(0, lives));
                self.after_latency(Event::Dial { contact: Contact { from, address, to, lives } });
            }
        }
    }

    fn can_pass(&self, from: usize, to: usize) -> bool {
        self.apart.contains(&from) == self.apart.contains(&to)
    }

    fn is_open(&self, contact: &Contact) -> bool {
        contact.to.is_some_and(|to| {
            let lives = (self.members[contact.from].lives, self.members[to].lives);
            let is_open = lives == contact.lives && self.can_pass(contact.from, to);
            is_open && self.is_running(contact.from) && self.is_running(to)
        })
    }

    /// A closed port rejects at once, silence takes longer.
    fn fail(&mut self, contact: Contact) {
        let is_rejected = contact.to.is_none_or(|to| self.members[to].protocol.is_none());
        let delay = if is_rejected { LATENCY_MAX } else { CONNECTION_TIME_MAX };
        self.at(self.now + delay, Event::Fail { contact });
    }

    fn after_latency(&mut self, event: Event) {
        let latency = self.random.random_range(LATENCY_MAX / 8..LATENCY_MAX);
        self.at(self.now + latency, event);
    }

    fn at(&mut self, time: Duration, event: Event) {
        self.events_made += 1;
        self.events.insert((time, self.events_made), event);
    }
}

/// The batch after its way through the encoding.
fn transported(batch: &Batch) -> Batch {
    let (mut members, metadata_list) =
        Batch::decode_members(&batch.encode_members().unwrap()).unwrap();
    assert_eq!(metadata_list, batch.metadata_list.len());
    let metadata_list = batch
        .metadata_list
        .iter()
        .map(|(owner, metadata)| encode_metadata(owner, metadata).unwrap());
    members.metadata_list =
        metadata_list.map(|metadata| decode_metadata(&metadata).unwrap()).collect();
    members
}
