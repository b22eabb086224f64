//! Frames: messages with authentication and encryption.
//!
//! ```text
//! 0xDC  version  kind  encrypted  label digest (4)  | nonce (12)  ciphertext and tag   with keys
//!                                                   | message                          without
//! ```
//! The eight bytes of the header, the whole label and the context are authenticated, but not encrypted.
//! The context of a connection holds random numbers of both sides, so frames of one connection are
//! invalid on another.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::rand::{SecureRandom, SystemRandom};

use crate::rejections::Rejection;

/// The length of an encryption key.
pub const KEY_BYTES: usize = 32;
/// The maximum number of keys in a keyring.
pub const KEYS_MAX: usize = 16;

const MAGIC: u8 = 0xdc;
const VERSION: u8 = 1;
const HEADER_BYTES: usize = 8;

/// The type of a frame's content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A message of the protocol, in a datagram.
    Message = 1,
    /// The members of a batch.
    Members = 2,
    /// The metadata of one member.
    Metadata = 3,
}

/// Seals and opens the frames of one cluster. The first key seals, all keys open.
pub(crate) struct Sealer {
    label: Vec<u8>,
    label_digest: [u8; 4],
    keys: Vec<LessSafeKey>,
    random: SystemRandom,
}

impl Sealer {
    pub(crate) fn new(label: &str, keys: &[[u8; KEY_BYTES]]) -> Self {
        let mut label_digest = [0; 4];
        let digest = digest(&SHA256, label.as_bytes());
        label_digest.iter_mut().zip(digest.as_ref()).for_each(|(to, from)| *to = *from);
        let key = |key: &[u8; KEY_BYTES]| {
            LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).expect("the length is right"))
        };
        let keys = keys.iter().map(key).collect();
        Self { label: label.into(), label_digest, keys, random: SystemRandom::new() }
    }

    /// Replaces the keys.
    pub(crate) fn with_keys(&self, keys: &[[u8; KEY_BYTES]]) -> Self {
        Self::new(std::str::from_utf8(&self.label).unwrap_or_default(), keys)
    }

    pub(crate) fn has_keys(&self) -> bool {
        !self.keys.is_empty()
    }

    pub(crate) fn seal(&self, kind: Kind, context: &[u8], message: &[u8]) -> Vec<u8> {
        let header = self.header(kind, self.has_keys());
        let Some(key) = self.keys.first() else { return [&header, message].concat() };
        let mut nonce = [0; NONCE_LEN];
        self.random.fill(&mut nonce).expect("the operating system has random numbers");
        let mut frame = Vec::with_capacity(HEADER_BYTES + NONCE_LEN + message.len() + 16);
        frame.extend_from_slice(&header);
        frame.extend_from_slice(&nonce);
        let mut sealed = message.to_vec();
        let authenticated = Aad::from(self.authenticated(&header, context));
        key.seal_in_place_append_tag(
            Nonce::assume_unique_for_key(nonce),
            authenticated,
            &mut sealed,
        )
        .expect("frames are far below the limit of the algorithm");
        frame.extend_from_slice(&sealed);
        frame
    }

    /// Returns the message of a frame.
    pub(crate) fn open(
        &self,
        kind: Kind,
        context: &[u8],
        frame: &[u8],
    ) -> Result<Vec<u8>, Rejection> {
        let (header, body) =
            frame.split_first_chunk::<HEADER_BYTES>().ok_or(Rejection::Malformed)?;
        let is_sealed = *header == self.header(kind, true);
        if !is_sealed && *header != self.header(kind, false) {
            let [magic, version, ..] = *header;
            let is_ours = (magic, version) == (MAGIC, VERSION);
            let has_label = header.ends_with(&self.label_digest);
            return Err(if is_ours && !has_label {
                Rejection::OtherCluster
            } else {
                Rejection::Malformed
            });
        }
        match (is_sealed, self.has_keys()) {
            (false, false) => return Ok(body.to_vec()),
            (false, true) => return Err(Rejection::NotEncrypted),
            (true, false) => return Err(Rejection::NoKeys),
            (true, true) => {}
        }
        let (nonce, sealed) = body.split_first_chunk::<NONCE_LEN>().ok_or(Rejection::Malformed)?;
        let authenticated = self.authenticated(header, context);
        for key in &self.keys {
            let mut message = sealed.to_vec();
            let nonce = Nonce::assume_unique_for_key(*nonce);
            let opened = key.open_in_place(nonce, Aad::from(&authenticated), &mut message);
            if let Ok(opened) = opened {
                let length = opened.len();
                message.truncate(length);
                return Ok(message);
            }
        }
        Err(Rejection::UnknownKey)
    }

    fn header(&self, kind: Kind, is_sealed: bool) -> [u8; HEADER_BYTES] {
        let [a, b, c, d] = self.label_digest;
        [MAGIC, VERSION, kind as u8, is_sealed.into(), a, b, c, d]
    }

    fn authenticated(&self, header: &[u8], context: &[u8]) -> Vec<u8> {
        // The context has a fixed length for each kind, so the text is unambiguous.
        [header, context, &self.label].concat()
    }
}
