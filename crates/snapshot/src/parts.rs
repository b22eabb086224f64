//! Splits a stream into files, and digests the whole stream and each file.
//!
//! The first pieces of the next part are produced and digested before its file exists, so the threads
//! do not wait for each other at the end of a part ([`Pipeline`]).

use std::fs::File;
use std::io;
use std::mem;

use crate::ahead::Stopped;
use crate::digest::{Digest, Sha256};
use crate::pipeline::{Digests, PIECES_AHEAD, Pipeline};

/// The part in one file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part {
    /// Its length.
    pub bytes: u64,
    /// Its digest.
    pub sha256: Sha256,
    /// Whether the stream ends with it.
    pub last: bool,
}

/// A stream that is being written.
#[derive(Debug)]
pub struct PartsWriter {
    pipeline: Pipeline,
    /// Bytes of the next part that were sent to the threads.
    ahead_bytes: usize,
    /// The next bytes, cut off at the end of a part.
    rest: Vec<u8>,
    ended: bool,
    whole: Sha256,
}

impl PartsWriter {
    /// Starts the threads.
    pub fn start() -> io::Result<Self> {
        let (pipeline, whole) = (Pipeline::start()?, Digest::new().finish());
        Ok(Self { pipeline, ahead_bytes: 0, rest: Vec::new(), ended: false, whole })
    }

    /// Writes the next `bytes_max` bytes, or all that are left. `bytes_max` must be the same for all
    /// parts. `take` fills a used buffer and returns it; an empty one ends the stream. The last bytes
    /// of the file are not synced. After an error nothing more is written.
    pub fn write<E>(
        &mut self,
        file: File,
        bytes_max: usize,
        take: impl FnMut(Vec<u8>) -> Result<Vec<u8>, E>,
    ) -> Result<Part, Stopped<E>> {
        let written = self.write_part(file, bytes_max, take);
        if written.is_err() {
            self.pipeline.stop();
        }
        written
    }

    fn write_part<E>(
        &mut self,
        file: File,
        bytes_max: usize,
        mut take: impl FnMut(Vec<u8>) -> Result<Vec<u8>, E>,
    ) -> Result<Part, Stopped<E>> {
        let Some(mut left) = bytes_max.checked_sub(self.ahead_bytes) else {
            return Err(Stopped::Io(io::ErrorKind::InvalidInput.into()));
        };
        self.pipeline.begin(file).map_err(Stopped::Io)?;
        while left > 0 && !self.ended {
            left -= self.feed(left, &mut take)?;
        }
        self.pipeline.cut().map_err(Stopped::Io)?;
        self.ahead_bytes = 0;
        for _ in 0..PIECES_AHEAD {
            let room = bytes_max - self.ahead_bytes;
            if room > 0 && !self.ended {
                self.ahead_bytes += self.feed(room, &mut take)?;
            }
        }
        let Digests { part, whole } = self.pipeline.written().map_err(Stopped::Io)?;
        self.whole = whole;
        let last = self.ended && self.ahead_bytes == 0;
        Ok(Part { bytes: (bytes_max - left) as u64, sha256: part, last })
    }

    /// The digest of all parts together.
    #[must_use]
    pub fn sha256(&self) -> Sha256 {
        self.whole
    }

    /// Sends a piece of at most `bytes_max` bytes to the threads and returns its length.
    fn feed<E>(
        &mut self,
        bytes_max: usize,
        take: &mut impl FnMut(Vec<u8>) -> Result<Vec<u8>, E>,
    ) -> Result<usize, Stopped<E>> {
        let mut piece = mem::take(&mut self.rest);
        if piece.is_empty() {
            piece = take(self.pipeline.spare()).map_err(Stopped::Rejected)?;
        }
        if piece.len() > bytes_max {
            self.rest = piece.split_off(bytes_max);
        }
        let bytes = piece.len();
        self.ended = bytes == 0;
        if bytes > 0 {
            self.pipeline.send(piece).map_err(Stopped::Io)?;
        }
        Ok(bytes)
    }
}
