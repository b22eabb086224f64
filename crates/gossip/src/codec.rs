//! The encoding of foca's messages.

use bytes::{Buf, BufMut};
use foca::{Codec, Header, Member, Message};

use crate::fields::{Malformed, get_id, get_member, put_id, put_member};
use crate::identity::MemberId;

/// Encodes the messages of the protocol: the kind first, then the header's other fields.
pub(crate) struct SwimCodec;

const PING: u8 = 0;
const ACK: u8 = 1;
const PING_REQUEST: u8 = 2;
const INDIRECT_PING: u8 = 3;
const INDIRECT_ACK: u8 = 4;
const FORWARDED_ACK: u8 = 5;
const ANNOUNCE: u8 = 6;
const FEED: u8 = 7;
const GOSSIP: u8 = 8;
const BROADCAST: u8 = 9;
const TURN_UNDEAD: u8 = 10;

impl Codec<MemberId> for SwimCodec {
    type Error = Malformed;

    fn encode_header(
        &mut self,
        header: &Header<MemberId>,
        mut buffer: impl BufMut,
    ) -> Result<(), Malformed> {
        let (kind, number, third) = match &header.message {
            Message::Ping(number) => (PING, *number, None),
            Message::Ack(number) => (ACK, *number, None),
            Message::PingReq { target, probe_number } => {
                (PING_REQUEST, *probe_number, Some(target))
            }
            Message::IndirectPing { origin, probe_number } => {
                (INDIRECT_PING, *probe_number, Some(origin))
            }
            Message::IndirectAck { target, probe_number } => {
                (INDIRECT_ACK, *probe_number, Some(target))
            }
            Message::ForwardedAck { origin, probe_number } => {
                (FORWARDED_ACK, *probe_number, Some(origin))
            }
            Message::Announce => (ANNOUNCE, 0, None),
            Message::Feed => (FEED, 0, None),
            Message::Gossip => (GOSSIP, 0, None),
            Message::Broadcast => (BROADCAST, 0, None),
            Message::TurnUndead => (TURN_UNDEAD, 0, None),
        };
        if buffer.remaining_mut() < 4 {
            return Err(Malformed);
        }
        buffer.put_u8(kind);
        buffer.put_u8(number);
        buffer.put_u16(header.src_incarnation);
        put_id(&mut buffer, &header.src)?;
        put_id(&mut buffer, &header.dst)?;
        third.map_or(Ok(()), |id| put_id(&mut buffer, id))
    }

    fn decode_header(&mut self, mut buffer: impl Buf) -> Result<Header<MemberId>, Malformed> {
        let kind = buffer.try_get_u8()?;
        let probe_number = buffer.try_get_u8()?;
        let src_incarnation = buffer.try_get_u16()?;
        let src = get_id(&mut buffer)?;
        let dst = get_id(&mut buffer)?;
        let message = match kind {
            PING => Message::Ping(probe_number),
            ACK => Message::Ack(probe_number),
            PING_REQUEST => Message::PingReq { target: get_id(&mut buffer)?, probe_number },
            INDIRECT_PING => Message::IndirectPing { origin: get_id(&mut buffer)?, probe_number },
            INDIRECT_ACK => Message::IndirectAck { target: get_id(&mut buffer)?, probe_number },
            FORWARDED_ACK => Message::ForwardedAck { origin: get_id(&mut buffer)?, probe_number },
            ANNOUNCE => Message::Announce,
            FEED => Message::Feed,
            GOSSIP => Message::Gossip,
            BROADCAST => Message::Broadcast,
            TURN_UNDEAD => Message::TurnUndead,
            _ => return Err(Malformed),
        };
        Ok(Header { src, src_incarnation, dst, message })
    }

    fn encode_member(
        &mut self,
        member: &Member<MemberId>,
        mut buffer: impl BufMut,
    ) -> Result<(), Malformed> {
        put_member(&mut buffer, member)
    }

    fn decode_member(&mut self, mut buffer: impl Buf) -> Result<Member<MemberId>, Malformed> {
        get_member(&mut buffer)
    }
}

/// Whether a message is a probe that its receiver must acknowledge.
pub(crate) fn is_ping(message: &[u8]) -> bool {
    message.first() == Some(&PING)
}
