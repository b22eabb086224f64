//! The batches of a connection: what this member sends, and what it learns.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Buf;
use foca::{Codec, Incarnation, Member, State};

use crate::batch::{Batch, Entry, MEMBERS_MAX, Metadata, MetadataVersion};
use crate::codec::SwimCodec;
use crate::effects::{Capture, Ping};
use crate::fields::get_member;
use crate::identity::MemberId;
use crate::peers::{LEFT, Peer, RETENTION};
use crate::protocol::Protocol;
use crate::rejections::Rejection;

impl Protocol {
    /// The first batch of a connection that this member made.
    pub(crate) fn greet(&mut self, now: Duration, to: &str) -> Batch {
        self.set_time(now);
        let mut batch = self.batch();
        if self.has_left {
            return batch;
        }
        self.contacts.offer(to, self.metadata.version);
        if self.peers.get(to).is_none_or(|peer| peer.has < self.metadata.version) {
            batch
                .metadata_list
                .push((Arc::clone(&self.foca.identity().address), self.metadata.clone()));
        }
        let is_for_this = |ping: &mut Ping| ping.is_late && *ping.message.to.address == *to;
        if let Some(ping) = self.effects.ping.take_if(is_for_this) {
            batch.messages.push(ping.message.content);
        }
        batch
    }

    /// Handles a batch on a connection that another member made.
    pub(crate) fn respond(&mut self, now: Duration, batch: Batch) -> Batch {
        self.set_time(now);
        let peer_versions = versions(&batch);
        let sender = batch.sender.member.id().clone();
        self.learn(batch);
        let mut response = self.batch();
        if !self.has_left {
            response.metadata_list = self.newer_metadata(&peer_versions);
            // Responses to its messages use the connection, because UDP may not reach the sender.
            response.messages = self.effects.take_messages_to(&sender);
        }
        response
    }

    /// Reads the response on a connection that this member made to `address`. Returns the metadata
    /// that the other member lacks. Without any, the connection is done.
    pub(crate) fn conclude(&mut self, now: Duration, address: &str, batch: Batch) -> Option<Batch> {
        self.set_time(now);
        if self.has_left {
            return None;
        }
        let sender = batch.sender.member.id().clone();
        if let Some(seed) = self.seeds.iter_mut().find(|seed| *seed.address == *address) {
            seed.member = Some(Arc::clone(&sender.address));
        }
        let mut metadata_list = Vec::new();
        if sender != *self.foca.identity() {
            self.check_datagrams(&sender, &batch);
            let peer_versions = versions(&batch);
            self.learn(batch);
            metadata_list = self.newer_metadata(&peer_versions);
        }
        if metadata_list.is_empty() || !self.contacts.may_send_more(address) {
            self.end_contact(address, true);
            return None;
        }
        self.contacts.offer(address, self.metadata.version);
        Some(Batch { metadata_list, ..self.batch() })
    }

    /// A connection to `address` failed.
    pub(crate) fn fail_contact(&mut self, now: Duration, address: &str) {
        self.set_time(now);
        self.end_contact(address, false);
    }

    fn end_contact(&mut self, address: &str, succeeded: bool) {
        let is_settled = match self.peers.get(address) {
            // The metadata may have changed since the last batch.
            Some(peer) => peer.has >= self.contacts.offered(address) && peer.state.is_active(),
            None => self.seeds.iter().any(|seed| *seed.address == *address && self.is_joined(seed)),
        };
        let pause = self.timing.probe_interval;
        self.contacts.end(address, succeeded && is_settled, self.effects.now, pause);
    }

    /// Logs that UDP does not work, if only TCP brings the responses to probes.
    fn check_datagrams(&mut self, sender: &MemberId, batch: &Batch) {
        let peer = self.peers.get_mut(sender).filter(|_| !batch.messages.is_empty());
        if peer.is_some_and(Peer::lost_datagram) {
            tracing::warn!(
                address = %sender.address,
                "gossip over UDP does not arrive, only over TCP; open the port for both"
            );
        }
    }

    /// Leaves the cluster. Returns the members to notify: connect to each.
    pub(crate) fn leave(&mut self) -> Vec<Arc<str>> {
        self.has_left = true;
        let peers = self.peers.by_address.values().filter(|peer| peer.state.is_active());
        peers.map(|peer| Arc::clone(&peer.id.address)).collect()
    }

    /// Removes updates about unknown members from a message if there are too many members.
    pub(crate) fn within_limit<'a>(
        &self,
        sender: &MemberId,
        message: &'a [u8],
    ) -> Result<Cow<'a, [u8]>, Rejection> {
        let mut rest = message;
        let _ = SwimCodec.decode_header(&mut rest).map_err(|_| Rejection::Malformed)?;
        let header_length = message.len() - rest.len();
        let mut room = MEMBERS_MAX.saturating_sub(self.peers.by_address.len());
        if self.peers.get(&sender.address).is_none() {
            room = room.checked_sub(1).ok_or(Rejection::TooManyMembers)?;
        }
        let Ok(count) = rest.try_get_u16() else { return Ok(Cow::Borrowed(message)) };
        if usize::from(count) <= room {
            return Ok(Cow::Borrowed(message));
        }
        let (mut kept, mut kept_count) = (Vec::new(), 0u16);
        for _ in 0..count {
            let before = rest;
            let member = get_member(&mut rest).map_err(|_| Rejection::Malformed)?;
            let is_known = self.peers.get(&member.id().address).is_some();
            if is_known || room > 0 {
                room -= usize::from(!is_known);
                kept_count += 1;
                kept.extend_from_slice(before.get(..before.len() - rest.len()).unwrap_or_default());
            }
        }
        let header = message.get(..header_length).unwrap_or_default();
        Ok(Cow::Owned([header, &kept_count.to_be_bytes(), &kept, rest].concat()))
    }

    /// A batch with all members and no metadata.
    fn batch(&mut self) -> Batch {
        let id = self.foca.identity().clone();
        let metadata = self.metadata.version;
        let own = if self.has_left {
            Member::new(id, LEFT, State::Down)
        } else {
            Member::new(id, self.incarnation(), State::Alive)
        };
        let sender = Entry { member: own, silent: Duration::ZERO, metadata };
        let others = if self.has_left { Vec::new() } else { self.entries() };
        Batch { sender, others, messages: Vec::new(), metadata_list: Vec::new() }
    }

    fn entries(&self) -> Vec<Entry> {
        let members = self.foca.iter_membership_state();
        let entries = members.filter_map(|member| {
            let peer = self.peers.get(&member.id().address)?;
            let silent = self.effects.now.saturating_sub(peer.heard_at);
            Some(Entry { member: member.clone(), silent, metadata: peer.metadata.version })
        });
        entries.take(MEMBERS_MAX).collect()
    }

    /// foca has it only in its messages.
    fn incarnation(&mut self) -> Incarnation {
        let mut capture = Capture::default();
        let own = self.foca.identity().clone();
        let _ = self.foca.announce(own, &mut capture);
        SwimCodec.decode_header(&*capture.0).map_or(0, |header| header.src_incarnation)
    }

    /// The metadata that is newer than these versions.
    fn newer_metadata(
        &self,
        peer_versions: &[(Arc<str>, MetadataVersion)],
    ) -> Vec<(Arc<str>, Metadata)> {
        let peers = self.peers.by_address.values();
        let metadata_list = peers.map(|peer| (&peer.id.address, &peer.metadata));
        let own = (&self.foca.identity().address, &self.metadata);
        let newer = metadata_list.chain([own]).filter(|(owner, metadata)| {
            let version = peer_versions.iter().find(|(address, _)| address == *owner);
            metadata.version > version.map_or_default(|(_, version)| *version)
        });
        newer
            .map(|(owner, metadata)| (Arc::clone(owner), metadata.clone()))
            .take(MEMBERS_MAX)
            .collect()
    }

    /// Merges another member's state into this one's.
    fn learn(&mut self, batch: Batch) {
        if self.has_left {
            return;
        }
        let Batch { sender, others, messages, metadata_list } = batch;
        let own = self.foca.identity().clone();
        let sender_id = sender.member.id().clone();
        if sender_id.address == own.address {
            // Discovery also finds this member itself, perhaps under another name.
            if sender_id != own {
                self.count_claim();
            }
            return;
        }
        let claim = others
            .iter()
            .map(|entry| entry.member.id())
            .find(|id| id.address == own.address && id.generation > own.generation);
        if let Some(claim) = claim {
            self.count_claim();
            self.rejoin(claim.generation);
        }
        let has = others.iter().find(|entry| entry.member.id().address == own.address);
        let has = has.map_or_default(|entry| entry.metadata);
        let entries: Vec<Entry> = [sender].into_iter().chain(others).collect();
        let is_new = |entry: &&Entry| self.peers.find(entry.member.id()).is_none();
        let new: Vec<MemberId> =
            entries.iter().filter(is_new).map(|entry| entry.member.id().clone()).collect();
        let updates = self.acceptable(&entries);
        if let Err(error) = self.foca.apply_many(updates.into_iter(), true, &mut self.effects) {
            tracing::warn!(%error, "members of another member's list were refused");
        }
        self.rejoin_if_dead();
        self.observe();
        let now = self.effects.now;
        for entry in &entries {
            if let Some(peer) = self.peers.get_mut(entry.member.id()) {
                let heard_at = now.saturating_sub(entry.silent);
                let is_new = new.contains(&peer.id);
                peer.heard_at = if is_new { heard_at } else { peer.heard_at.max(heard_at) };
            }
        }
        for (owner, metadata) in metadata_list {
            self.peers.store_metadata(&owner, metadata);
        }
        if let Some(peer) = self.peers.get_mut(&sender_id) {
            peer.has = has;
        }
        for message in messages {
            // A rejected message does not make the members and metadata invalid.
            let _ = self.handle(&message);
        }
    }

    /// The updates that foca may get: no other generation of this member, no member that would be
    /// forgotten again, and not too many.
    fn acceptable(&self, entries: &[Entry]) -> Vec<Member<MemberId>> {
        let own = self.foca.identity();
        let mut room = MEMBERS_MAX.saturating_sub(self.peers.by_address.len());
        let accepted = entries.iter().filter(|entry| {
            let id = entry.member.id();
            if id.address == own.address {
                return id == own;
            }
            if self.peers.get(&id.address).is_some() {
                return true;
            }
            let is_listed = entry.member.state() != State::Down
                || entry.silent < RETENTION && self.peers.can_list_down();
            let fits = room > 0 && is_listed;
            room -= usize::from(fits);
            fits
        });
        accepted.map(|entry| entry.member.clone()).collect()
    }
}

fn versions(batch: &Batch) -> Vec<(Arc<str>, MetadataVersion)> {
    let entries = [&batch.sender].into_iter().chain(&batch.others);
    entries.map(|entry| (Arc::clone(&entry.member.id().address), entry.metadata)).collect()
}
