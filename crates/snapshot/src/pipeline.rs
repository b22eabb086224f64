//! The threads that write a stream to files.
//!
//! The caller's thread produces the bytes, one thread digests them, one writes them, and one syncs them
//! shortly after. The bytes are never copied, and their buffers are reused.

use std::fs::File;
use std::io::{self, Write as _};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::JoinHandle;

use crate::background::{lower_priority, named};
use crate::digest::{PartsDigest, Sha256};

/// Pieces that wait to be digested, or to be written.
const PIECES_WAITING: usize = 2;
/// Buffers that are kept for reuse. More of them would use the CPU's cache badly.
const SPARES_MAX: usize = 4;
/// Pieces of a part that has no file yet. All of them fit into the channels, so no thread blocks.
pub(crate) const PIECES_AHEAD: usize = 2 * PIECES_WAITING;
/// Bytes between two syncs: one sync of a whole part would block other writes to the same disk.
const SYNC_BYTES: usize = 1 << 20;

/// Dropping it stops writing and ends its threads.
#[derive(Debug)]
pub(crate) struct Pipeline {
    /// `None` after the end, like `files`.
    pieces: Option<SyncSender<Message>>,
    /// One for each part.
    files: Option<SyncSender<File>>,
    spares: Receiver<Vec<u8>>,
    written: Receiver<io::Result<Digests>>,
    threads: Vec<JoinHandle<()>>,
}

/// The digest of a part, and of the stream up to the end of that part.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Digests {
    pub(crate) part: Sha256,
    pub(crate) whole: Sha256,
}

/// A message from one thread to the next.
enum Message<C = ()> {
    Piece(Vec<u8>),
    /// The end of a part.
    Cut(C),
}

impl Pipeline {
    pub(crate) fn start() -> io::Result<Self> {
        let (pieces, coming) = sync_channel(PIECES_WAITING);
        let (done, to_write) = sync_channel(PIECES_WAITING);
        let (files, next_file) = sync_channel(1);
        let (spare, spares) = sync_channel(SPARES_MAX);
        let (report, written) = sync_channel(1);
        let mut pipeline = Self {
            pieces: Some(pieces),
            files: Some(files),
            spares,
            written,
            threads: Vec::with_capacity(2),
        };
        let digesting = move || {
            lower_priority();
            digest(&coming, &done);
        };
        pipeline.threads.push(named("decube-digest").spawn(digesting)?);
        let syncer = Syncer::start()?;
        let writing = move || {
            lower_priority();
            let output = Output { files: next_file, spare, syncer, written: report };
            output.run(&to_write);
        };
        pipeline.threads.push(named("decube-write").spawn(writing)?);
        Ok(pipeline)
    }

    /// Sets the file of the next part.
    pub(crate) fn begin(&mut self, file: File) -> io::Result<()> {
        let sent = self.files.as_ref().is_some_and(|files| files.send(file).is_ok());
        if sent { Ok(()) } else { Err(self.failure()) }
    }

    pub(crate) fn send(&mut self, piece: Vec<u8>) -> io::Result<()> {
        self.pass(Message::Piece(piece))
    }

    /// Ends the part.
    pub(crate) fn cut(&mut self) -> io::Result<()> {
        self.pass(Message::Cut(()))
    }

    /// Waits until the part is written.
    pub(crate) fn written(&self) -> io::Result<Digests> {
        self.written.recv().unwrap_or_else(|_ended| Err(failed()))
    }

    /// A used buffer, or an empty one.
    pub(crate) fn spare(&self) -> Vec<u8> {
        self.spares.try_recv().unwrap_or_default()
    }

    fn pass(&mut self, message: Message) -> io::Result<()> {
        let sent = self.pieces.as_ref().is_some_and(|pieces| pieces.send(message).is_ok());
        if sent { Ok(()) } else { Err(self.failure()) }
    }

    /// Ends the threads. Pieces that are not written yet may be lost.
    pub(crate) fn stop(&mut self) {
        (self.pieces, self.files) = (None, None);
    }

    /// The error that ended the threads.
    fn failure(&mut self) -> io::Error {
        self.stop();
        self.written.iter().find_map(Result::err).unwrap_or_else(failed)
    }
}

impl Drop for Pipeline {
    fn drop(&mut self) {
        self.stop();
        // Dropping the receiver wakes the thread if it waits to send a result.
        self.written = sync_channel(0).1;
        for thread in self.threads.drain(..) {
            // `written` has returned its error.
            drop(thread.join());
        }
    }
}

fn digest(coming: &Receiver<Message>, digested: &SyncSender<Message<Digests>>) {
    let mut digest = PartsDigest::new();
    for message in coming {
        let message = match message {
            Message::Piece(piece) => {
                digest.update(&piece);
                Message::Piece(piece)
            }
            Message::Cut(()) => {
                Message::Cut(Digests { part: digest.cut(), whole: digest.clone().finish() })
            }
        };
        if digested.send(message).is_err() {
            return;
        }
    }
}

/// The thread that writes.
struct Output {
    files: Receiver<File>,
    spare: SyncSender<Vec<u8>>,
    syncer: Syncer,
    written: SyncSender<io::Result<Digests>>,
}

impl Output {
    fn run(mut self, to_write: &Receiver<Message<Digests>>) {
        if let Err(error) = self.write_all(to_write) {
            // The receiver is gone if the caller gave up the files.
            drop(self.written.send(Err(error)));
        }
    }

    /// Writes until the stream ends or the caller gives it up.
    fn write_all(&mut self, to_write: &Receiver<Message<Digests>>) -> io::Result<()> {
        let mut messages = to_write.iter().peekable();
        while messages.peek().is_some() {
            let Ok(file) = self.files.recv() else { return Ok(()) };
            let Some(digests) = self.write_part(&Arc::new(file), &mut messages)? else {
                return Ok(());
            };
            if self.written.send(Ok(digests)).is_err() {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Writes up to the end of a part; `None` if the stream ends first.
    fn write_part(
        &mut self,
        file: &Arc<File>,
        messages: &mut impl Iterator<Item = Message<Digests>>,
    ) -> io::Result<Option<Digests>> {
        let mut unsynced = 0;
        for message in messages {
            let piece = match message {
                Message::Piece(piece) => piece,
                Message::Cut(digests) => return self.syncer.wait().map(|()| Some(digests)),
            };
            (&**file).write_all(&piece)?;
            unsynced += piece.len();
            // Cutting a piece in two makes more buffers than are needed.
            drop(self.spare.try_send(piece));
            if unsynced >= SYNC_BYTES {
                unsynced = 0;
                self.syncer.sync(file)?;
            }
        }
        Ok(None)
    }
}

/// The thread that syncs files.
struct Syncer {
    /// Has no buffer: a sender waits until the previous sync has ended.
    files: Option<SyncSender<Option<Arc<File>>>>,
    thread: Option<JoinHandle<io::Result<()>>>,
}

impl Syncer {
    fn start() -> io::Result<Self> {
        let (files, to_sync) = sync_channel::<Option<Arc<File>>>(0);
        let sync = move || to_sync.iter().flatten().try_for_each(|file| file.sync_data());
        let thread = named("decube-sync").spawn(sync)?;
        Ok(Self { files: Some(files), thread: Some(thread) })
    }

    /// Starts to sync a file after the previous sync has ended.
    fn sync(&mut self, file: &Arc<File>) -> io::Result<()> {
        self.pass(Some(Arc::clone(file)))
    }

    /// Waits until the last sync has ended.
    fn wait(&mut self) -> io::Result<()> {
        self.pass(None)
    }

    fn pass(&mut self, file: Option<Arc<File>>) -> io::Result<()> {
        if self.files.as_ref().is_some_and(|files| files.send(file).is_ok()) {
            return Ok(());
        }
        self.end().and_then(|()| Err(failed()))
    }

    fn end(&mut self) -> io::Result<()> {
        self.files = None;
        let ended = self.thread.take().map(JoinHandle::join);
        ended.unwrap_or_else(|| Ok(Err(failed()))).unwrap_or_else(|_panic| Err(failed()))
    }
}

impl Drop for Syncer {
    fn drop(&mut self) {
        // The caller gave up the file, so an error does not matter.
        drop(self.end());
    }
}

fn failed() -> io::Error {
    io::Error::other("a writing thread failed")
}
