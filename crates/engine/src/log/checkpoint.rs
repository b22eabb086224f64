//! Checkpoints: dumps of the state that limit how much log is replayed.
//!
//! A checkpoint is written under a name that recovery ignores, until it is complete, durable and
//! verified ([`CheckpointFile`]). Layout in `docs/internals/store-format.md`, section 4.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use super::checkpoint_file::CheckpointFile;
use super::directories::UNFINISHED_SUFFIX;
use super::shared::Shared;
use super::throttle::Throttle;
use super::window::Window;
use crate::entry::{DumpHead, DumpItem};
use crate::error::{IoFailure, Named, OpenError};
use crate::format::dump::{DumpDecoder, DumpError, DumpOrigin};
use crate::format::{FileHeader, HEADER_BYTES};
use crate::vfs::VfsFile;

/// Bytes read at once.
const READ_BYTES: usize = 1 << 20;

/// Writes one checkpoint. Leaves no file when it is dropped before [`CheckpointWriter::finish`].
#[derive(Debug)]
pub struct CheckpointWriter {
    shared: Arc<Shared>,
    head: DumpHead,
    /// The length of the log when the checkpoint began, in bytes.
    log_bytes: u64,
    /// The epoch of the dumped state.
    epoch: u64,
    throttle: Throttle,
    output: Option<CheckpointFile>,
}

impl CheckpointWriter {
    pub(crate) fn new(shared: Arc<Shared>, head: DumpHead, log_bytes: u64) -> Self {
        let epoch = {
            let mut files = shared.files();
            files.checkpoint_running = true;
            files.is_last_alone = files.is_of_other_engine && !shared.has_value_files;
            files.is_of_other_engine = false;
            files.checkpoints_for_space = files.checkpoints_for_space.saturating_sub(1);
            files.epoch
        };
        let throttle = Throttle::On(Arc::clone(&shared.clock));
        Self { shared, head, log_bytes, epoch, throttle, output: None }
    }

    /// Writes at full speed, because a caller waits. Call it before the file is created.
    pub(crate) fn hurry(mut self) -> Self {
        self.throttle = Throttle::Off;
        self
    }

    pub(crate) fn is_throttled(&self) -> bool {
        self.throttle.is_on()
    }

    /// The final path.
    pub(crate) fn path(&self) -> PathBuf {
        self.shared.dirs.checkpoint_path(self.head.sequence)
    }

    /// Creates the file now instead of in [`CheckpointWriter::push`]. That takes locks.
    pub(crate) fn begin(&mut self) -> Result<(), IoFailure> {
        self.output().map(drop)
    }

    /// Adds the next item of the dump: alarms, leases, then records in key order, the versions of
    /// one key starting with the oldest. The head is written automatically.
    pub fn push(&mut self, item: &DumpItem) -> Result<(), IoFailure> {
        self.output()?.push(item)
    }

    /// Makes the checkpoint durable, verifies it by reading it back, renames it to its final name,
    /// and removes expired checkpoints and segments. Returns its size in bytes. After an error the
    /// log is unchanged and can be written further.
    pub fn finish(mut self) -> Result<u64, IoFailure> {
        let bytes = self.complete(&AtomicBool::default())?.unwrap_or_default();
        self.put_in_place(bytes)?;
        Ok(bytes)
    }

    /// The long part of [`CheckpointWriter::finish`], which takes no lock. Returns `None` if it is
    /// cancelled.
    pub(crate) fn complete(&mut self, cancelled: &AtomicBool) -> Result<Option<u64>, IoFailure> {
        let output = self.output()?;
        let bytes = output.finish()?;
        Ok(output.read_back(cancelled)?.then_some(bytes))
    }

    /// The rest of [`CheckpointWriter::finish`].
    pub(crate) fn put_in_place(mut self, bytes: u64) -> Result<(), IoFailure> {
        self.rename_to_final(bytes)?;
        self.shared.remove_expired(&self.throttle)
    }

    /// Renames the file to its final name, unless the state was replaced in the meantime.
    fn rename_to_final(&mut self, bytes: u64) -> Result<(), IoFailure> {
        let _housekeeping = self.shared.housekeeping();
        let Some(output) = self.output.as_ref().filter(|_| self.is_current()) else {
            return Ok(());
        };
        self.shared.dirs.install(&output.path, &self.path())?;
        let mut files = self.shared.files();
        if files.checkpoints.last() != Some(&self.head.sequence) {
            files.checkpoints.push(self.head.sequence);
        }
        files.dump_bytes = bytes;
        drop(files);
        self.output = None;
        Ok(())
    }

    fn is_current(&self) -> bool {
        self.shared.files().epoch == self.epoch
    }

    /// Returns the file, and creates it first if needed.
    fn output(&mut self) -> Result<&mut CheckpointFile, IoFailure> {
        if self.output.is_none() {
            let shared = &self.shared;
            let created_at = shared.clock.wall();
            let origin = DumpOrigin { ids: shared.ids(), created_at };
            let mut path = self.path().into_os_string();
            path.push(UNFINISHED_SUFFIX);
            let (path, throttle) = (path.into(), self.throttle.clone());
            let mut file =
                CheckpointFile::create(&shared.dirs, path, &origin, &self.head, throttle)?;
            if shared.has_value_files {
                file.allow_pointers();
            }
            self.output = Some(file);
        }
        Ok(self.output.as_mut().expect("the file was just created"))
    }
}

impl Drop for CheckpointWriter {
    fn drop(&mut self) {
        if let Some(output) = self.output.take() {
            // A file that cannot be removed now is removed when the store is opened again.
            drop(self.shared.dirs.remove(&output.path));
        }
        let mut files = self.shared.files();
        if files.epoch != self.epoch {
            return;
        }
        files.checkpoint_running = false;
        files.checkpoint_at_bytes = self.log_bytes;
        files.checkpoint_at_sequence = self.head.sequence;
    }
}

/// Reads a checkpoint and passes on its items. Returns its length.
pub(crate) fn read(
    file: &dyn VfsFile,
    path: &Path,
    header: &FileHeader,
    take: &mut dyn FnMut(DumpItem) -> Result<(), String>,
) -> Result<u64, OpenError> {
    let mut decoder = DumpDecoder::after_header(header);
    let mut window = Window::new(file);
    let mut offset = HEADER_BYTES as u64;
    loop {
        let bytes = window.at(offset, READ_BYTES).named("read", path)?;
        if bytes.is_empty() {
            return decoder.finish().map_err(|error| at(path, error));
        }
        decoder.feed(bytes, take).map_err(|error| at(path, error))?;
        offset += bytes.len() as u64;
    }
}

/// Adds the path to an error of a dump.
fn at(path: &Path, error: DumpError) -> OpenError {
    let path = path.to_owned();
    match error {
        DumpError::Damaged { offset, reason } => OpenError::Corrupt { path, offset, reason },
        DumpError::Newer { found, supported } => OpenError::NewerFormat { path, found, supported },
    }
}
