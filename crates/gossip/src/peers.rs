//! The other members as this one sees them.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use foca::{Incarnation, Member, State};

use crate::batch::{MEMBERS_MAX, Metadata, MetadataVersion};
use crate::identity::MemberId;
use crate::window::Window;

/// Dead and left members are listed for this time.
pub(crate) const RETENTION: Duration = Duration::from_hours(24);

/// Members that are down leave room for the others, also where machines get new addresses often.
const DOWN_MAX: usize = MEMBERS_MAX / 2;

/// The incarnation of a member that is down because it left. Living members never reach it.
pub(crate) const LEFT: Incarnation = Incarnation::MAX;

/// The state of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerState {
    Alive,
    /// It did not respond to a probe, and has some seconds to object.
    Suspect,
    Dead,
    /// It announced its end.
    Left,
}

impl PeerState {
    fn of(member: &Member<MemberId>) -> Self {
        match member.state() {
            State::Alive => Self::Alive,
            State::Suspect => Self::Suspect,
            State::Down if member.incarnation() == LEFT => Self::Left,
            State::Down => Self::Dead,
        }
    }

    /// Whether the member takes part.
    #[must_use]
    pub fn is_active(self) -> bool {
        matches!(self, Self::Alive | Self::Suspect)
    }
}

pub(crate) struct Peer {
    pub(crate) id: MemberId,
    pub(crate) state: PeerState,
    /// The last sign of life that any member reported.
    pub(crate) heard_at: Duration,
    pub(crate) metadata: Metadata,
    /// The version of this member's metadata that the peer has.
    pub(crate) has: MetadataVersion,
    pub(crate) window: Window,
    /// Probes in a row that only TCP delivered.
    pub(crate) datagrams_lost: u32,
}

/// Single packets get lost. This many in a row are a closed port.
const DATAGRAMS_LOST_MAX: u32 = 5;

impl Peer {
    /// Counts a probe that only TCP delivered. Returns whether to log it.
    pub(crate) fn lost_datagram(&mut self) -> bool {
        self.datagrams_lost += 1;
        self.datagrams_lost == DATAGRAMS_LOST_MAX
    }

    /// The metadata of the member's current generation; empty until it arrives.
    pub(crate) fn current_metadata(&self) -> Bytes {
        let is_current = self.metadata.version.generation >= self.id.generation;
        if is_current { self.metadata.content.clone() } else { Bytes::new() }
    }
}

/// The peers by address.
#[derive(Default)]
pub(crate) struct Peers {
    pub(crate) by_address: BTreeMap<Arc<str>, Peer>,
    /// Counts changes of members, states and metadata.
    pub(crate) changes: u64,
}

impl Peers {
    pub(crate) fn get(&self, address: &str) -> Option<&Peer> {
        self.by_address.get(address)
    }

    /// The peer, if its current identity is this one.
    pub(crate) fn find(&self, id: &MemberId) -> Option<&Peer> {
        self.get(&id.address).filter(|peer| peer.id == *id)
    }

    /// The same, to change it.
    pub(crate) fn get_mut(&mut self, id: &MemberId) -> Option<&mut Peer> {
        self.by_address.get_mut(&id.address).filter(|peer| peer.id == *id)
    }

    pub(crate) fn is_active(&self, address: &str) -> bool {
        self.get(address).is_some_and(|peer| peer.state.is_active())
    }

    /// Copies foca's view of a member. Returns whether the member has a new generation.
    pub(crate) fn observe(&mut self, member: &Member<MemberId>, now: Duration) -> bool {
        let (id, state) = (member.id(), PeerState::of(member));
        if let Some(peer) = self.by_address.get_mut(&id.address) {
            let is_new = peer.id != *id;
            if is_new {
                peer.id = id.clone();
                peer.has = MetadataVersion::default();
                peer.window = Window::default();
                if state.is_active() {
                    peer.heard_at = now;
                }
            }
            if is_new || peer.state != state {
                peer.state = state;
                self.changes += 1;
            }
            return is_new;
        }
        let peer = Peer {
            id: id.clone(),
            state,
            heard_at: now,
            metadata: Metadata::default(),
            has: MetadataVersion::default(),
            window: Window::default(),
            datagrams_lost: 0,
        };
        self.by_address.insert(Arc::clone(&id.address), peer);
        self.changes += 1;
        true
    }

    /// Stores metadata if it is newer and its owner is known.
    pub(crate) fn store_metadata(&mut self, owner: &str, metadata: Metadata) {
        if let Some(peer) = self.by_address.get_mut(owner)
            && metadata.version > peer.metadata.version
        {
            peer.metadata = metadata;
            self.changes += 1;
        }
    }

    fn down(&self) -> impl Iterator<Item = &Peer> {
        self.by_address.values().filter(|peer| !peer.state.is_active())
    }

    /// Whether another member that is down can be listed.
    pub(crate) fn can_list_down(&self) -> bool {
        self.down().count() < DOWN_MAX
    }

    /// The members that were down for too long. The latest ones are listed.
    pub(crate) fn expired(&self, now: Duration) -> Vec<MemberId> {
        let mut down: Vec<&Peer> = self.down().collect();
        down.sort_by_key(|peer| Reverse(peer.heard_at));
        let expired = down.iter().enumerate().filter(|(rank, peer)| {
            *rank >= DOWN_MAX || now.saturating_sub(peer.heard_at) >= RETENTION
        });
        expired.map(|(_, peer)| peer.id.clone()).collect()
    }

    pub(crate) fn remove(&mut self, id: &MemberId) {
        self.by_address.remove(&id.address);
        self.changes += 1;
    }
}
