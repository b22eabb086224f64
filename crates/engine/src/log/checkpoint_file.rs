//! The file of a checkpoint while it is written, under a name that recovery ignores.
//!
//! The caller's thread only encodes the items. Another thread writes the pieces of a long file with
//! direct IO from the encoder's buffers. That avoids a copy, does not delay the log's own syncs,
//! and leaves little to sync at the end. The written bytes are verified in the same buffers.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, channel, sync_channel};
use std::thread::{self, JoinHandle};

use super::directories::Directories;
use super::throttle::Throttle;
use super::window::Window;
use crate::entry::{DumpHead, DumpItem};
use crate::error::{IoFailure, Named};
use crate::format::dump::{AlignedBuffer, DumpDecoder, DumpEncoder, DumpOrigin, PREFACE_BYTES};
use crate::vfs::VfsFile;

/// Bytes that may wait for the writing thread.
const WAITING_BYTES: usize = 4 << 20;

/// Encodes and writes the items of a dump.
#[derive(Debug)]
pub(crate) struct CheckpointFile {
    pub(crate) path: PathBuf,
    file: Arc<dyn VfsFile>,
    throttle: Throttle,
    encoder: DumpEncoder,
    /// Started with the first piece. A file of one piece is written at the end, without a thread.
    writer: Option<Writer>,
}

impl CheckpointFile {
    pub(crate) fn create(
        dirs: &Directories,
        path: PathBuf,
        origin: &DumpOrigin,
        head: &DumpHead,
        throttle: Throttle,
    ) -> Result<Self, IoFailure> {
        let file = dirs.create(&path, 0)?.into();
        Ok(Self { path, file, throttle, encoder: DumpEncoder::new(origin, head), writer: None })
    }

    /// Allows records whose values are in other files.
    pub(crate) fn allow_pointers(&mut self) {
        self.encoder.allow_pointers();
    }

    pub(crate) fn push(&mut self, item: &DumpItem) -> Result<(), IoFailure> {
        self.encoder.push(item);
        if self.encoder.ready_bytes() < self.throttle.piece_bytes() {
            return Ok(());
        }
        let writer = match &mut self.writer {
            Some(writer) => writer,
            None => self.writer.insert(Writer::start(self.output())?),
        };
        let spare = writer.spare();
        writer.write(self.encoder.take_disk_blocks(spare))
    }

    /// Completes the file and makes it durable. Returns its length.
    pub(crate) fn finish(&mut self) -> Result<u64, IoFailure> {
        self.encoder.finish();
        let mut output = match &mut self.writer {
            Some(writer) => writer.end()?,
            None => self.output(),
        };
        output.write(&self.encoder.take_disk_blocks(AlignedBuffer::default()))?;
        output.finish()
    }

    /// Verifies a finished file by reading it from the disk. Returns false if it is cancelled.
    pub(crate) fn read_back(&self, cancelled: &AtomicBool) -> Result<bool, IoFailure> {
        let bytes_max = self.throttle.piece_bytes();
        let mut window = Window::with_chunk(&*self.file, bytes_max);
        let mut decoder = DumpDecoder::new();
        let mut offset = 0;
        while !cancelled.load(Ordering::Relaxed) {
            let begun = self.throttle.begin();
            let bytes = window.at(offset, bytes_max).named("read", &self.path)?;
            if bytes.is_empty() {
                let whole = decoder.finish_skimming().map_err(io::Error::other);
                return whole.named("verify", &self.path).map(|_length| true);
            }
            decoder.skim(bytes).map_err(io::Error::other).named("verify", &self.path)?;
            offset += bytes.len() as u64;
            if bytes.len() == bytes_max {
                self.throttle.rest(begun);
            }
        }
        Ok(false)
    }

    /// Replaces the header and the head of a finished file, durably.
    pub(crate) fn rewrite_preface(
        &mut self,
        origin: &DumpOrigin,
        head: &DumpHead,
    ) -> Result<(), IoFailure> {
        let preface = self.encoder.preface(origin, head);
        self.file.write_all_at(0, &preface).named("write", &self.path)?;
        self.file.sync_data().named("sync", &self.path)?;
        let mut window = Window::with_chunk(&*self.file, PREFACE_BYTES);
        if window.at(0, PREFACE_BYTES).named("read", &self.path)? == preface {
            return Ok(());
        }
        let error = io::Error::other("the bytes on the disk differ from those written");
        Err(error).named("verify", &self.path)
    }

    /// The output before anything is written.
    fn output(&self) -> Output {
        Output {
            file: Arc::clone(&self.file),
            path: self.path.clone(),
            throttle: self.throttle.clone(),
            bytes: 0,
            decoder: DumpDecoder::new(),
        }
    }
}

/// The written part of a file.
#[derive(Debug)]
struct Output {
    file: Arc<dyn VfsFile>,
    path: PathBuf,
    throttle: Throttle,
    bytes: u64,
    /// Verifies the written bytes.
    decoder: DumpDecoder,
}

impl Output {
    /// The items are known to be valid, so an error here means damage.
    fn write(&mut self, piece: &AlignedBuffer) -> Result<(), IoFailure> {
        let bytes = piece.bytes();
        self.file.write_through(self.bytes, bytes).named("write", &self.path)?;
        self.decoder.skim(bytes).map_err(io::Error::other).named("verify", &self.path)?;
        self.bytes += bytes.len() as u64;
        Ok(())
    }

    fn finish(&mut self) -> Result<u64, IoFailure> {
        self.file.sync_data().named("sync", &self.path)?;
        let length = self.decoder.finish_skimming().map_err(io::Error::other);
        let length = length.named("verify", &self.path)?;
        if self.file.len().named("look at", &self.path)? == length {
            return Ok(length);
        }
        Err(io::Error::other("the file's length differs from the number of bytes written"))
            .named("verify", &self.path)
    }
}

#[derive(Debug)]
struct Writer {
    path: PathBuf,
    throttle: Throttle,
    /// `None` after the last piece.
    pieces: Option<SyncSender<AlignedBuffer>>,
    /// Buffers of written pieces.
    spares: Receiver<AlignedBuffer>,
    /// Tells the thread to discard the rest.
    given_up: Arc<AtomicBool>,
    /// `None` after its result was taken.
    thread: Option<JoinHandle<Result<Output, IoFailure>>>,
}

impl Writer {
    fn start(mut output: Output) -> Result<Self, IoFailure> {
        let (path, throttle) = (output.path.clone(), output.throttle.clone());
        let (pieces, coming) =
            sync_channel::<AlignedBuffer>(WAITING_BYTES / throttle.piece_bytes());
        let (spare, spares) = channel();
        let given_up = Arc::<AtomicBool>::default();
        let is_given_up = Arc::clone(&given_up);
        let work = move || {
            for mut piece in coming {
                if is_given_up.load(Ordering::Relaxed) {
                    break;
                }
                let begun = output.throttle.begin();
                output.write(&piece)?;
                piece.truncate(0);
                // The buffer is not needed after the last piece.
                drop(spare.send(piece));
                output.throttle.rest(begun);
            }
            Ok(output)
        };
        let thread = thread::Builder::new().name("decube-dump".into()).spawn(work);
        let thread = thread.named("write", &path)?;
        Ok(Self { path, throttle, pieces: Some(pieces), spares, given_up, thread: Some(thread) })
    }

    fn spare(&self) -> AlignedBuffer {
        let used = self.spares.try_recv().ok();
        // Larger buffers, from large values, are not reused.
        let room = self.throttle.piece_room();
        let used = used.filter(|space| (room..2 * room).contains(&space.room()));
        used.unwrap_or_else(|| AlignedBuffer::with_room(room))
    }

    /// Queues a piece. Waits while the queue is full.
    fn write(&mut self, piece: AlignedBuffer) -> Result<(), IoFailure> {
        match self.pieces.as_ref().map(|pieces| pieces.send(piece)) {
            Some(Ok(())) => Ok(()),
            _ => self.end().map(drop),
        }
    }

    /// Waits until all pieces are written.
    fn end(&mut self) -> Result<Output, IoFailure> {
        self.pieces = None;
        let Some(Ok(result)) = self.thread.take().map(JoinHandle::join) else {
            return Err(io::Error::other("an earlier write failed")).named("write", &self.path);
        };
        result
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        // The file is discarded: drop the queued pieces, and do not pause any longer.
        self.given_up.store(true, Ordering::Relaxed);
        if let Some(thread) = &self.thread {
            thread.thread().unpark();
        }
        drop(self.end());
    }
}

#[cfg(test)]
#[path = "checkpoint_file_tests.rs"]
mod tests;
