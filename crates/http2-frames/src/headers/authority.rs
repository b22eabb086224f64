//! Replaces each `:authority` that is not valid in a URI.
//!
//! Neither etcd nor this server uses the value, and some clients send an invalid one: Go's clientv3
//! 3.5.0 sends `#initially=[http://a:2379]`, gRPC in C sends `a:1,b:2` for several addresses in one
//! target, or the path of a socket. h2 would reject their calls. So an invalid literal is
//! overwritten with letters. The number of letters stays the same because client and server both
//! count it for the dynamic table (RFC 7541, section 4.1). The number of bytes stays the same so
//! that no length in the frame changes.
//!
//! Two kinds of values are not replaced: those that continue in another frame, and those whose
//! letters take more than 13 bits each, which text never does.

use http::uri::Authority;

use super::block::{Search, find_authority};
use super::huffman;
use crate::frames::{FrameHead, PADDED, WITH_PRIORITY};

/// Size of the priority fields that [`WITH_PRIORITY`] announces.
const PRIORITY_BYTES: usize = 5;

/// Checks the available payload of a header frame; false: more data is needed.
pub(super) fn fix_authority(head: FrameHead, payload: &mut [u8]) -> bool {
    let is_whole = payload.len() >= head.payload_bytes as usize;
    let Some(fragment) = fragment(head, payload) else { return is_whole };
    match find_authority(fragment) {
        Search::Authority(literal) => {
            if let Some(value) = fragment.get_mut(literal.at) {
                replace(value, literal.is_huffman);
            }
            true
        }
        Search::Nothing => true,
        Search::Cut => is_whole,
    }
}

/// The part of a frame's payload that belongs to the header block.
fn fragment(head: FrameHead, payload: &mut [u8]) -> Option<&mut [u8]> {
    let (mut start, mut end) = (0, head.payload_bytes as usize);
    if head.flags & PADDED != 0 {
        end = end.checked_sub(usize::from(*payload.first()?))?;
        start += 1;
    }
    if head.flags & WITH_PRIORITY != 0 {
        start += PRIORITY_BYTES;
    }
    let end = end.min(payload.len());
    payload.get_mut(start..end)
}

/// Overwrites a value that is not a valid authority.
fn replace(value: &mut [u8], is_huffman: bool) {
    if !is_huffman {
        if Authority::try_from(&*value).is_err() {
            value.fill(b'a');
        }
        return;
    }
    if let Some(decoded) = huffman::decode(value)
        && Authority::try_from(&decoded[..]).is_err()
        && !huffman::fill(value, decoded.len())
    {
        tracing::debug!("cannot replace an invalid authority");
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Go's `#initially=[http://127.0.0.1:2379]`, and C's `127.0.0.1:1,127.0.0.1:2`, as it is and
    /// percent-encoded.
    pub(in super::super) const IMPOSSIBLE: [&[u8]; 3] = [
        b"\xff\xa3\x54\x64\x98\x74\x51\xea\x0f\xfd\xce\x94\xd7\x71\x86\x02\x27\x57\x02\xe0\x5c\
          \x37\x04\xcb\xaf\xff\xf3",
        b"\x08\x9d\x5c\x0b\x81\x70\xdc\x0f\xd0\x44\xea\xe0\x5c\x0b\x86\xe0\xbf",
        b"\x08\x9d\x5c\x0b\x81\x70\xdc\x0a\xa2\xbc\x11\x3a\xb8\x17\x02\xe1\xb8\x2f",
    ];

    #[test]
    fn an_invalid_authority_is_replaced_by_the_same_number_of_letters() {
        for encoded in IMPOSSIBLE {
            let decoded = huffman::decode(encoded).expect("a text");
            assert!(Authority::try_from(&decoded[..]).is_err(), "{decoded:?}");
            let mut replaced = encoded.to_vec();
            replace(&mut replaced, true);
            let letters = huffman::decode(&replaced).expect("a text");
            assert_eq!(letters.len(), decoded.len());
            Authority::try_from(&letters[..]).expect("an authority");
            let mut plain = decoded.clone();
            replace(&mut plain, false);
            assert_eq!(plain.len(), decoded.len());
            Authority::try_from(&plain[..]).expect("an authority");
        }
    }
}
