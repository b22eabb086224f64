//! The state that two members exchange over a connection: the member list and member metadata.
//!
//! A batch is one frame with the members, followed by one frame for each member's metadata.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use foca::Member;

use crate::fields::{Malformed, get_id, get_member, put_id, put_member};
use crate::identity::MemberId;

/// The maximum size of a member's metadata.
pub const METADATA_BYTES_MAX: usize = 64 << 10;
/// The maximum number of members in a cluster.
pub const MEMBERS_MAX: usize = 64;
/// Messages of the protocol that one batch can carry.
pub(crate) const MESSAGES_MAX: usize = 8;

/// Orders the metadata of one member. The default is older than any metadata.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MetadataVersion {
    /// The generation of the owner when it published the metadata.
    pub(crate) generation: u64,
    pub(crate) counter: u64,
}

/// The opaque bytes that a member publishes about itself, with their version.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Metadata {
    pub(crate) version: MetadataVersion,
    pub(crate) content: Bytes,
}

/// The sender's view of one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) member: Member<MemberId>,
    /// Time since the last sign of life that the sender knows of.
    pub(crate) silent: Duration,
    /// The version of the member's metadata that the sender has.
    pub(crate) metadata: MetadataVersion,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Batch {
    /// The sender's own entry.
    pub(crate) sender: Entry,
    pub(crate) others: Vec<Entry>,
    /// Messages of the protocol that got no response over UDP, or the responses to them.
    pub(crate) messages: Vec<Vec<u8>>,
    /// Metadata with their owners' addresses.
    pub(crate) metadata_list: Vec<(Arc<str>, Metadata)>,
}

impl Batch {
    pub(crate) fn encode_members(&self) -> Result<Vec<u8>, Malformed> {
        let mut buffer = Vec::new();
        let count = |length: usize| u8::try_from(length).map_err(|_| Malformed);
        buffer.put_u8(count(self.others.len())?);
        buffer.put_u8(count(self.messages.len())?);
        buffer.put_u8(count(self.metadata_list.len())?);
        for entry in std::iter::once(&self.sender).chain(&self.others) {
            put_member(&mut buffer, &entry.member)?;
            buffer.put_u32(u32::try_from(entry.silent.as_millis()).unwrap_or(u32::MAX));
            put_version(&mut buffer, entry.metadata);
        }
        for message in &self.messages {
            buffer.put_u16(u16::try_from(message.len()).map_err(|_| Malformed)?);
            buffer.put_slice(message);
        }
        Ok(buffer)
    }

    /// Returns a batch without metadata, and the number of metadata frames that follow.
    pub(crate) fn decode_members(mut buffer: &[u8]) -> Result<(Self, usize), Malformed> {
        let others = usize::from(buffer.try_get_u8()?);
        let messages = usize::from(buffer.try_get_u8()?);
        let metadata_list = usize::from(buffer.try_get_u8()?);
        if others > MEMBERS_MAX || messages > MESSAGES_MAX || metadata_list > MEMBERS_MAX {
            return Err(Malformed);
        }
        let sender = get_entry(&mut buffer)?;
        let others = (0..others).map(|_| get_entry(&mut buffer)).collect::<Result<_, _>>()?;
        let messages = (0..messages).map(|_| get_message(&mut buffer)).collect::<Result<_, _>>()?;
        if buffer.has_remaining() {
            return Err(Malformed);
        }
        Ok((Self { sender, others, messages, metadata_list: Vec::new() }, metadata_list))
    }
}

pub(crate) fn encode_metadata(owner: &Arc<str>, metadata: &Metadata) -> Result<Vec<u8>, Malformed> {
    let mut buffer = Vec::with_capacity(metadata.content.len() + owner.len() + 32);
    put_id(
        &mut buffer,
        &MemberId { address: Arc::clone(owner), generation: metadata.version.generation },
    )?;
    buffer.put_u64(metadata.version.counter);
    buffer.put_slice(&metadata.content);
    Ok(buffer)
}

pub(crate) fn decode_metadata(mut buffer: &[u8]) -> Result<(Arc<str>, Metadata), Malformed> {
    let MemberId { address, generation } = get_id(&mut buffer)?;
    let counter = buffer.try_get_u64()?;
    if buffer.len() > METADATA_BYTES_MAX {
        return Err(Malformed);
    }
    let version = MetadataVersion { generation, counter };
    Ok((address, Metadata { version, content: Bytes::copy_from_slice(buffer) }))
}

fn put_version(buffer: &mut Vec<u8>, version: MetadataVersion) {
    buffer.put_u64(version.generation);
    buffer.put_u64(version.counter);
}

fn get_entry(buffer: &mut &[u8]) -> Result<Entry, Malformed> {
    let member = get_member(buffer)?;
    let silent = Duration::from_millis(buffer.try_get_u32()?.into());
    let metadata =
        MetadataVersion { generation: buffer.try_get_u64()?, counter: buffer.try_get_u64()? };
    Ok(Entry { member, silent, metadata })
}

fn get_message(buffer: &mut &[u8]) -> Result<Vec<u8>, Malformed> {
    let length = usize::from(buffer.try_get_u16()?);
    let message = buffer.get(..length).ok_or(Malformed)?.to_vec();
    buffer.advance(length);
    Ok(message)
}
