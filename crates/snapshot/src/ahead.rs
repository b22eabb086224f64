//! Reads and digests files in a thread, ahead of the caller that uses their bytes.
//!
//! So two CPUs share the work of a restore. The thread continues with the next file while the
//! caller uses the end of the previous one. Pieces are small enough to stay in the CPU's cache,
//! and their buffers are reused.

use std::fmt;
use std::io::{self, Read};
use std::sync::mpsc::{Receiver, Sender, SyncSender, channel, sync_channel};
use std::thread::JoinHandle;

use crate::background::named;
use crate::digest::{Digest, Sha256};

const PIECE_BYTES: usize = 1 << 20;
const PIECES_AHEAD: usize = 4;

/// Files that may be queued at once, including the one that is being read.
const FILES_MAX: usize = 4;

/// A file that was read completely.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileRead {
    /// Its length.
    pub bytes: u64,
    /// `None` if it was not requested.
    pub sha256: Option<Sha256>,
}

/// Why a file was not read or written completely.
#[derive(Debug)]
pub enum Stopped<E> {
    /// An error of the operating system.
    Io(io::Error),
    /// An error of the caller's function.
    Rejected(E),
}

/// Reads queued files ahead of their use, in order.
pub struct FilesAhead {
    /// `None` after the end.
    files: Option<SyncSender<Expected>>,
    coming: Receiver<Prefetched>,
    spare: Sender<Vec<u8>>,
    /// Queued files that the caller has not used yet.
    expected: usize,
    thread: Option<JoinHandle<()>>,
}

struct Expected {
    file: Box<dyn Read + Send>,
    digested: bool,
}

enum Prefetched {
    Piece(Vec<u8>),
    End(io::Result<FileRead>),
}

impl FilesAhead {
    /// Starts the thread that reads.
    pub fn start() -> io::Result<Self> {
        let (files, to_read) = sync_channel(FILES_MAX);
        let (pieces, coming) = sync_channel(PIECES_AHEAD);
        let (spare, spares) = channel();
        let thread =
            named("decube-read").spawn(move || read_all(&to_read, &Pieces { pieces, spares }))?;
        Ok(Self { files: Some(files), coming, spare, expected: 0, thread: Some(thread) })
    }

    /// Queues a file. Fails if too many are queued.
    pub fn expect(&mut self, file: impl Read + Send + 'static, digested: bool) -> io::Result<()> {
        let file = Box::new(file);
        let Some(files) = &self.files else { return Err(ended()) };
        if files.try_send(Expected { file, digested }).is_err() {
            return Err(io::Error::other(
                "too many files are queued, or the reading thread has ended",
            ));
        }
        self.expected += 1;
        Ok(())
    }

    /// Passes the bytes of the next file to `take`, piece by piece. After an error of `take` no more
    /// files are read.
    pub fn take<E>(
        &mut self,
        mut take: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<FileRead, Stopped<E>> {
        self.expected = self.expected.checked_sub(1).ok_or_else(|| Stopped::Io(ended()))?;
        loop {
            match self.coming.recv() {
                Ok(Prefetched::Piece(piece)) => {
                    if let Err(rejected) = take(&piece) {
                        (self.files, self.expected) = (None, 0);
                        return Err(Stopped::Rejected(rejected));
                    }
                    // The buffer is not needed after the last piece.
                    drop(self.spare.send(piece));
                }
                Ok(Prefetched::End(read)) => return read.map_err(Stopped::Io),
                Err(_failed) => {
                    return Err(Stopped::Io(io::Error::other("the reading thread failed")));
                }
            }
        }
    }
}

impl Drop for FilesAhead {
    fn drop(&mut self) {
        self.files = None;
        // Dropping the receiver wakes the thread if it waits to send a piece.
        self.coming = sync_channel(0).1;
        if let Some(thread) = self.thread.take() {
            // `take` has returned its errors.
            drop(thread.join());
        }
    }
}

impl fmt::Debug for FilesAhead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FilesAhead").field("expected", &self.expected).finish_non_exhaustive()
    }
}

/// Sends pieces, and receives their buffers for reuse.
struct Pieces {
    pieces: SyncSender<Prefetched>,
    spares: Receiver<Vec<u8>>,
}

fn read_all(files: &Receiver<Expected>, pieces: &Pieces) {
    for Expected { file, digested } in files {
        let end = match read(file, digested, pieces) {
            Some(end) => Prefetched::End(end),
            None => return,
        };
        if pieces.pieces.send(end).is_err() {
            return;
        }
    }
}

/// Reads one file; `None` if the receiver is gone.
fn read(
    mut file: impl Read,
    digested: bool,
    Pieces { pieces, spares }: &Pieces,
) -> Option<io::Result<FileRead>> {
    let mut digest = digested.then(Digest::new);
    let mut bytes = 0;
    loop {
        let mut piece = spares.try_recv().unwrap_or_default();
        piece.resize(PIECE_BYTES, 0);
        let count = match file.read(&mut piece) {
            Ok(0) => return Some(Ok(FileRead { bytes, sha256: digest.map(Digest::finish) })),
            Ok(count) => count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Some(Err(error)),
        };
        piece.truncate(count);
        if let Some(digest) = &mut digest {
            digest.update(&piece);
        }
        bytes += count as u64;
        pieces.send(Prefetched::Piece(piece)).ok()?;
    }
}

fn ended() -> io::Error {
    io::Error::other("no file is queued")
}
