//! Any bytes and any messages: nothing panics, and the number of members stays limited.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use foca::{Codec, Header, Member, Message, State};
use proptest::collection::vec;
use proptest::prelude::*;

use crate::batch::{Batch, Entry, MEMBERS_MAX, Metadata, MetadataVersion, decode_metadata};
use crate::codec::SwimCodec;
use crate::frames::{Kind, Sealer};
use crate::identity::MemberId;
use crate::options::Timing;
use crate::protocol::Protocol;

/// This member is 0.
fn id() -> impl Strategy<Value = MemberId> + Clone {
    // Mostly few members, so that messages refer to each other.
    (prop_oneof![0..3u64, 0..1_000u64], prop_oneof![Just(1), Just(2), any::<u64>()])
        .prop_map(|(member, generation)| MemberId { address: address(member), generation })
}

fn address(member: u64) -> Arc<str> {
    format!("m{member}:1").into()
}

fn member() -> impl Strategy<Value = Member<MemberId>> + Clone {
    let state = prop_oneof![Just(State::Alive), Just(State::Suspect), Just(State::Down)];
    (id(), prop_oneof![0..3u16, Just(u16::MAX)], state)
        .prop_map(|(id, incarnation, state)| Member::new(id, incarnation, state))
}

fn message() -> impl Strategy<Value = Vec<u8>> {
    let kind = prop_oneof![
        any::<u8>().prop_map(Message::Ping),
        any::<u8>().prop_map(Message::Ack),
        (id(), any::<u8>())
            .prop_map(|(target, probe_number)| Message::PingReq { target, probe_number }),
        (id(), any::<u8>())
            .prop_map(|(origin, probe_number)| Message::IndirectPing { origin, probe_number }),
        (id(), any::<u8>())
            .prop_map(|(target, probe_number)| Message::IndirectAck { target, probe_number }),
        (id(), any::<u8>())
            .prop_map(|(origin, probe_number)| Message::ForwardedAck { origin, probe_number }),
        Just(Message::Announce),
        Just(Message::Feed),
        Just(Message::Gossip),
        Just(Message::Broadcast),
        Just(Message::TurnUndead),
    ];
    let to_this = MemberId { address: address(0), generation: 1 };
    let to = prop_oneof![3 => Just(to_this), 1 => id()];
    (id(), 0..3u16, to, kind, vec(member(), 0..90)).prop_map(
        |(src, src_incarnation, dst, message, updates)| {
            let mut buffer = Vec::new();
            let header = Header { src, src_incarnation, dst, message };
            SwimCodec.encode_header(&header, &mut buffer).unwrap();
            buffer.extend_from_slice(&u16::try_from(updates.len()).unwrap().to_be_bytes());
            for update in &updates {
                SwimCodec.encode_member(update, &mut buffer).unwrap();
            }
            buffer
        },
    )
}

fn batch() -> impl Strategy<Value = Batch> {
    let version = (any::<u64>(), any::<u64>())
        .prop_map(|(generation, counter)| MetadataVersion { generation, counter });
    let entry = (member(), any::<u32>(), version.clone()).prop_map(|(member, silent, metadata)| {
        Entry { member, silent: Duration::from_millis(silent.into()), metadata }
    });
    let metadata = (0..70u64, version).prop_map(|(owner, version)| {
        (address(owner), Metadata { version, content: Bytes::from_static(b"card") })
    });
    (entry.clone(), vec(entry, 0..64), vec(message(), 0..3), vec(metadata, 0..5)).prop_map(
        |(sender, others, messages, metadata_list)| Batch {
            sender,
            others,
            messages,
            metadata_list,
        },
    )
}

#[derive(Clone, Debug)]
enum Input {
    Datagram(u64, Vec<u8>),
    Broken(Vec<u8>, usize, u8),
    Request(Batch),
    Response(Batch),
    Wait(u64),
}

fn input() -> impl Strategy<Value = Input> {
    prop_oneof![
        (any::<u64>(), message()).prop_map(|(number, message)| Input::Datagram(number, message)),
        (message(), any::<usize>(), any::<u8>())
            .prop_map(|(message, at, byte)| Input::Broken(message, at, byte)),
        batch().prop_map(Input::Request),
        batch().prop_map(Input::Response),
        (0..10_000u64).prop_map(Input::Wait),
    ]
}

proptest! {
    #[test]
    fn any_messages_leave_a_working_member(inputs in vec(input(), 1..40), authentic: bool) {
        let own = MemberId { address: address(0), generation: 1 };
        let mut protocol = Protocol::new(own, Timing::default(), Bytes::new(), 1);
        let mut now = Duration::ZERO;
        for input in inputs {
            match input {
                Input::Datagram(number, message) => {
                    let message = [&number.to_be_bytes()[..], &message].concat();
                    let _ = protocol.receive(now, &message, authentic);
                }
                Input::Broken(mut message, at, byte) => {
                    let at = at % message.len();
                    message[at] = byte;
                    message.truncate(message.len() - usize::from(byte) % 7);
                    let _ = protocol.receive(now, &message, authentic);
                }
                Input::Request(batch) => {
                    let response = protocol.respond(now, batch);
                    prop_assert!(response.encode_members().is_ok());
                }
                Input::Response(batch) => {
                    protocol.greet(now, "m1:1");
                    protocol.conclude(now, "m1:1", batch);
                    protocol.fail_contact(now, "m1:1");
                }
                Input::Wait(ms) => {
                    let end = now + Duration::from_millis(ms);
                    while protocol.deadline() < end {
                        now = now.max(protocol.deadline());
                        protocol.advance(now);
                    }
                    now = end;
                }
            }
            protocol.advance(now);
            prop_assert!(protocol.peers.by_address.len() <= MEMBERS_MAX);
            prop_assert!(protocol.foca.iter_membership_state().len() <= MEMBERS_MAX + 1);
        }
    }

    #[test]
    fn any_bytes_are_rejected_without_a_panic(bytes in vec(any::<u8>(), 0..300)) {
        let _ = Batch::decode_members(&bytes);
        let _ = decode_metadata(&bytes);
        for keys in [&[][..], &[[1; 32]]] {
            let sealer = Sealer::new("label", keys);
            prop_assert!(sealer.open(Kind::Message, &[], &bytes).is_err());
        }
    }

    #[test]
    fn a_changed_frame_is_rejected(message in vec(any::<u8>(), 0..50), at: usize, bit in 0..8u32) {
        let sealer = Sealer::new("label", &[[1; 32], [2; 32]]);
        let mut frame = sealer.seal(Kind::Metadata, b"context", &message);
        prop_assert_eq!(sealer.open(Kind::Metadata, b"context", &frame), Ok(message));
        prop_assert!(sealer.open(Kind::Members, b"context", &frame).is_err());
        prop_assert!(sealer.open(Kind::Metadata, b"another", &frame).is_err());
        let at = at % frame.len();
        frame[at] ^= 1u8 << bit;
        prop_assert!(sealer.open(Kind::Metadata, b"context", &frame).is_err());
    }
}
