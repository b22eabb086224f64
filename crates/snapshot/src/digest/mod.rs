//! SHA-256 of a stream and, in the same pass, of each of its parts.
//!
//! A snapshot has the digest of the whole dump and of each chunk. Uncompressed chunks are parts of the
//! dump. In SHA-256 every step needs the result of the one before, which leaves the CPU's SHA
//! unit idle half of the time. Two digests of the same blocks use it fully and share the message
//! schedule, so both take about as long as one ([`pair`]).

mod pair;
#[cfg(target_arch = "x86_64")]
mod pair_x86;
mod stream;

use stream::Stream;

const BLOCK_BYTES: usize = 64;

type Block = [u8; BLOCK_BYTES];

/// The state of SHA-256 between two blocks.
type State = [u32; 8];

/// A digest.
pub type Sha256 = [u8; 32];

/// Digests a stream.
#[derive(Clone, Debug, Default)]
pub struct Digest(Stream);

impl Digest {
    /// Begins a digest.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Takes the next bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        let rest = self.0.fill(bytes);
        self.0.absorb(rest);
    }

    /// Ends the stream.
    #[must_use]
    pub fn finish(self) -> Sha256 {
        self.0.finish()
    }
}

/// Digests a stream, and the part of it since the last [`PartsDigest::cut`].
#[derive(Clone, Debug, Default)]
pub struct PartsDigest {
    whole: Stream,
    part: Stream,
}

impl PartsDigest {
    /// Begins a digest.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Takes the next bytes. As fast as one digest if the length of every part but the last is a
    /// multiple of 64 bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        let (mut whole, mut part) = (self.whole.fill(bytes), self.part.fill(bytes));
        if whole.len() == part.len() {
            let (blocks, rest) = whole.as_chunks();
            pair::compress(self.whole.state(), self.part.state(), blocks);
            (whole, part) = (rest, rest);
        }
        self.whole.absorb(whole);
        self.part.absorb(part);
    }

    /// Ends a part: returns its digest, and begins the next.
    pub fn cut(&mut self) -> Sha256 {
        std::mem::take(&mut self.part).finish()
    }

    /// The digest of all parts together.
    #[must_use]
    pub fn finish(self) -> Sha256 {
        self.whole.finish()
    }
}
