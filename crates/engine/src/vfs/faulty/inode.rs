//! The bytes of a file, as visible and as durable, and the pending changes.

use super::random::Random;

/// The unit that a disk writes completely or not at all.
const SECTOR: usize = 512;

/// A change of a file that is not synced yet.
#[derive(Clone, Debug)]
pub(super) enum Change {
    /// Bytes at an offset.
    Write(u64, Vec<u8>),
    /// A new length.
    Resize(u64),
}

/// A file's content.
#[derive(Clone, Debug, Default)]
pub(super) struct Inode {
    pub(super) seen: Vec<u8>,
    pub(super) durable: Vec<u8>,
    pub(super) pending: Vec<Change>,
}

impl Inode {
    /// Applies a change to the visible content, and records it for the next sync. A write is
    /// recorded as whole sectors, with their other bytes, because a disk never receives less.
    pub(super) fn change(&mut self, change: Change) {
        change.apply(&mut self.seen);
        self.pending.push(match change {
            Change::Write(offset, bytes) => {
                let start = position(offset) / SECTOR * SECTOR;
                let end = (position(offset) + bytes.len()).next_multiple_of(SECTOR);
                let seen = self.seen.get(start..end.min(self.seen.len())).unwrap_or_default();
                Change::Write(start as u64, seen.to_vec())
            }
            resize @ Change::Resize(_) => resize,
        });
    }

    /// Makes a random part of the pending changes durable, and discards the rest.
    pub(super) fn settle(&mut self, random: &mut Random) {
        for change in self.pending.drain(..) {
            match change {
                Change::Write(offset, bytes) => {
                    for (start, sector) in sectors(offset, &bytes) {
                        if random.coin() {
                            Change::Write(start, sector.to_vec()).apply(&mut self.durable);
                        }
                    }
                }
                resize @ Change::Resize(_) => {
                    if random.coin() {
                        resize.apply(&mut self.durable);
                    }
                }
            }
        }
    }
}

impl Change {
    /// Applies the change.
    pub(super) fn apply(&self, content: &mut Vec<u8>) {
        match self {
            Self::Resize(length) => resize(content, position(*length)),
            Self::Write(_, bytes) if bytes.is_empty() => {}
            Self::Write(offset, bytes) => {
                let (start, end) = (position(*offset), position(*offset) + bytes.len());
                resize(content, content.len().max(end));
                if let Some(slots) = content.get_mut(start..end) {
                    slots.copy_from_slice(bytes);
                }
            }
        }
    }
}

/// The sectors of a write, with their offsets.
fn sectors(offset: u64, bytes: &[u8]) -> Vec<(u64, &[u8])> {
    let first = SECTOR - position(offset) % SECTOR;
    let (head, rest) = bytes.split_at(first.min(bytes.len()));
    let mut pieces = Vec::new();
    let mut start = offset;
    for piece in std::iter::once(head).chain(rest.chunks(SECTOR)) {
        pieces.push((start, piece));
        start += piece.len() as u64;
    }
    pieces
}

/// Converts an offset to an index.
pub(super) fn position(offset: u64) -> usize {
    usize::try_from(offset).expect("a simulated disk fits into memory")
}

/// Like `Vec::resize` with zeroes, which writes single bytes in a debug build.
fn resize(content: &mut Vec<u8>, length: usize) {
    content.truncate(length);
    content.append(&mut vec![0; length - content.len()]);
}
