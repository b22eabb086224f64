//! The open log: appending, committing, and starting the next segment.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::checkpoint::CheckpointWriter;
use super::checkpoint_due::LogEnd;
use super::directories::Directories;
use super::handles::{Journal, Maintenance};
use super::recovery::{self, Recovered};
use super::segment::{self, ActiveSegment, CommitTimes, SegmentStart};
use super::shared::{LogFiles, SegmentEntry, Shared};
use crate::entry::{DumpHead, Entry, Replay};
use crate::error::{Error, IoFailure, OpenError};
use crate::format::frame::{self, FramePosition};
use crate::format::{CopiedFrame, Stamp, StoreIds};
use crate::options::{LogLocation, Options, Storage};
use crate::role::{MemberRole, Role};
use crate::types::Revision;

/// The term of entries that a standby logs itself, not copied from its primary.
pub(crate) const TERM_NONE: u64 = 0;

/// A larger buffer, from a huge batch, is shrunk after the commit.
const BUFFER_BYTES_KEPT: usize = 16 << 20;

/// The open log of one store, owned by the writer thread. If it is dropped without [`Log::close`],
/// the files are as after a crash.
#[derive(Debug)]
pub struct Log {
    pub(super) shared: Arc<Shared>,
    pub(super) active: ActiveSegment,
    /// The frames of the next commit, and their number.
    pub(super) buffer: Vec<u8>,
    pub(super) buffered: u32,
    /// Whether the buffer contains users or roles.
    buffered_auth: bool,
    pub(super) sequence: u64,
    pub(super) term: u64,
    pub(super) revision: Revision,
    pub(super) durable_sequence: u64,
    pub(super) durable_revision: Revision,
    bytes_written: u64,
    committed_in: Option<CommitTimes>,
    recovered: Recovered,
    replayed_bytes: u64,
    latched: Option<Arc<str>>,
    member_role: MemberRole,
}

impl Log {
    /// Opens or creates a store: locks it, replays it into `replay`, and truncates an unfinished
    /// commit. Everything that was replayed is durable when this returns.
    pub fn open(
        options: &Options,
        location: &LogLocation,
        replay: &mut dyn Replay,
    ) -> Result<Self, OpenError> {
        let dirs = Directories::lock(location)?;
        let opened = recovery::open(options, &dirs, replay)?;
        let files = LogFiles {
            segments: opened.segments,
            checkpoints: opened.checkpoints,
            dump_bytes: opened.dump_bytes,
            is_of_other_engine: opened.dump_bytes > 0
                && opened.has_pointers != matches!(options.storage, Storage::Disk(_)),
            checkpoint_at_sequence: opened.recovered.checkpoint_sequence,
            ..LogFiles::default()
        };
        let recovered = opened.recovered;
        let member_role = MemberRole::open(options, &dirs, opened.ids)?;
        Ok(Self {
            shared: Arc::new(Shared::new(dirs, opened.ids, options, files, recovered.sequence)),
            active: opened.active,
            buffer: Vec::new(),
            buffered: 0,
            buffered_auth: false,
            sequence: recovered.sequence,
            term: recovered.term,
            revision: recovered.revision,
            durable_sequence: recovered.sequence,
            durable_revision: recovered.revision,
            bytes_written: 0,
            committed_in: None,
            recovered,
            replayed_bytes: opened.replayed_bytes,
            latched: None,
            member_role,
        })
    }

    /// The result of recovery.
    #[must_use]
    pub fn recovered(&self) -> &Recovered {
        &self.recovered
    }

    /// The ids of the store.
    #[must_use]
    pub fn ids(&self) -> StoreIds {
        self.shared.ids()
    }

    /// The member's role and the terms that it knows.
    #[must_use]
    pub fn member_role(&self) -> &MemberRole {
        &self.member_role
    }

    /// Changes the role, durably.
    pub fn set_role(&mut self, member_role: &MemberRole) -> Result<(), Error> {
        self.reject_if_latched()?;
        let Shared { dirs, clock, .. } = &*self.shared;
        let written = member_role.write(dirs, self.ids(), clock.wall());
        self.latch_on(written)?;
        self.member_role = member_role.clone();
        Ok(())
    }

    /// Encodes an entry into the buffer and returns its sequence number. `wall` is the time since
    /// the Unix epoch. Fails only with [`Error::Latched`] and [`Error::RequestTooLarge`], and then
    /// buffers nothing.
    pub fn append(&mut self, entry: &Entry, wall: Duration) -> Result<u64, Error> {
        self.reject_if_latched()?;
        if self.member_role.role == Role::Standby {
            // This log now differs from the primary's. The term makes that durable.
            self.term = TERM_NONE;
        }
        let revision = match entry {
            Entry::Write { revision, .. } | Entry::LeaseEnd { revision, .. } => *revision,
            _ => self.revision,
        };
        let position = self.next_position(wall, revision);
        frame::encode(&mut self.buffer, &position, entry).ok_or(Error::RequestTooLarge)?;
        self.buffered_auth |= matches!(entry, Entry::Auth { .. });
        self.appended(&position.stamp);
        Ok(position.stamp.sequence)
    }

    /// Adds a frame of another member's log to the buffer, with unchanged numbers. Fails only with
    /// [`Error::Latched`].
    ///
    /// # Panics
    /// If the frame is not the next one.
    pub fn append_copy(&mut self, frame: &CopiedFrame) -> Result<(), Error> {
        self.reject_if_latched()?;
        let stamp = frame.stamp();
        assert_eq!(stamp.sequence, self.sequence + 1, "a copied frame must be the next one");
        frame.encode(&mut self.buffer, self.active.salt, self.buffered);
        self.buffered_auth |= matches!(frame.entry(), Entry::Auth { .. });
        self.term = stamp.term;
        self.appended(&stamp);
        Ok(())
    }

    fn appended(&mut self, stamp: &Stamp) {
        self.buffered += 1;
        self.sequence = stamp.sequence;
        self.revision = stamp.revision;
    }

    /// The size of the next commit. The writer limits its batches with it.
    #[must_use]
    pub fn buffered_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Makes all appended entries durable with one write and one `fdatasync`, and returns the last
    /// durable sequence number. Does nothing without appended entries. After [`Error::Latched`] it
    /// is unknown whether they are durable until the store is opened again.
    pub fn commit(&mut self) -> Result<u64, Error> {
        self.reject_if_latched()?;
        if self.buffered > 0 {
            let written = self.rotate_if_full().and_then(|()| self.write());
            self.committed_in = Some(self.latch_on(written)?);
            self.bytes_written += self.buffer.len() as u64;
            let (first, salt) = (self.durable_sequence + 1, self.active.salt);
            self.shared.recent.push(first, self.sequence, salt, &self.buffer);
            self.durable_sequence = self.sequence;
            self.durable_revision = self.revision;
            self.buffer.clear();
            self.buffer.shrink_to(BUFFER_BYTES_KEPT);
            self.buffered = 0;
        }
        Ok(self.durable_sequence)
    }

    /// The last durable sequence number; 0 for a new store.
    #[must_use]
    pub fn durable_sequence(&self) -> u64 {
        self.durable_sequence
    }

    /// The term of appended entries.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.term
    }

    /// Bytes committed since the log was opened.
    #[must_use]
    pub fn bytes_written(&self) -> u64 {
        self.bytes_written
    }

    /// Records the size of a state whose values are in files, which a checkpoint may have to free.
    pub(crate) fn note_size(&self, bytes: u64) {
        self.shared.checkpoints.note_size(&mut self.shared.files(), bytes);
    }

    /// Whether a checkpoint is due and none is being written. `state_bytes` is the approximate size
    /// of a new one. After a failed checkpoint, the log must grow by the same amount again.
    #[must_use]
    pub fn checkpoint_due(&self, state_bytes: u64) -> bool {
        let files = self.shared.files();
        self.shared.checkpoints.is_due(&files, self.end(), state_bytes)
    }

    /// Whether a final checkpoint would make the next start noticeably faster.
    pub(crate) fn checkpoint_saves_time(&self, state_bytes: u64) -> bool {
        let files = self.shared.files();
        self.shared.checkpoints.saves_time(&files, self.end(), state_bytes)
    }

    /// Begins a checkpoint of the state as of `head.sequence`, which must be durable and above the
    /// last checkpoint's. This does no IO: pass the writer to another thread and continue
    /// appending.
    ///
    /// # Panics
    /// If `head.sequence` is not durable yet.
    #[must_use]
    pub fn begin_checkpoint(&self, head: DumpHead) -> CheckpointWriter {
        assert!(
            head.sequence <= self.durable_sequence,
            "a checkpoint may contain only durable state"
        );
        CheckpointWriter::new(Arc::clone(&self.shared), head, self.log_bytes())
    }

    /// A handle for log maintenance, which should run about every second.
    #[must_use]
    pub fn maintenance(&self) -> Maintenance {
        Maintenance(Arc::clone(&self.shared))
    }

    /// A handle for followers and installations.
    #[must_use]
    pub fn journal(&self) -> Journal {
        Journal(Arc::downgrade(&self.shared))
    }

    /// Commits the buffer and marks the log as closed. The lock is released after the last
    /// [`CheckpointWriter`] and [`Maintenance`] of this log are dropped.
    pub fn close(mut self) -> Result<(), Error> {
        self.commit()?;
        if self.active.offset > segment::FIRST_FRAME {
            let position = self.next_position(self.shared.clock.wall(), self.revision);
            frame::encode_closed(&mut self.buffer, &position);
            let written = self.write();
            self.latch_on(written)?;
        }
        Ok(())
    }

    /// The timings of the last commit, returned once.
    pub(crate) fn take_commit_times(&mut self) -> Option<CommitTimes> {
        self.committed_in.take()
    }

    fn write(&mut self) -> Result<CommitTimes, IoFailure> {
        if std::mem::take(&mut self.buffered_auth) {
            self.active.admit_auth()?;
        }
        self.active.write(&self.buffer, &*self.shared.clock)
    }

    fn next_position(&self, wall: Duration, revision: Revision) -> FramePosition {
        let stamp = Stamp { sequence: self.sequence + 1, term: self.term, wall, revision };
        FramePosition { salt: self.active.salt, in_commit: self.buffered, stamp }
    }

    fn end(&self) -> LogEnd {
        LogEnd { bytes: self.log_bytes(), sequence: self.durable_sequence }
    }

    /// Bytes of log since the recovered checkpoint.
    pub(super) fn log_bytes(&self) -> u64 {
        self.replayed_bytes + self.bytes_written
    }

    /// Starts the next segment if the buffer does not fit into this one. A buffer that is larger
    /// than a segment extends its segment.
    fn rotate_if_full(&mut self) -> Result<(), IoFailure> {
        let end = self.active.offset + self.buffer.len() as u64;
        if end <= self.shared.segment_bytes || self.active.offset == segment::FIRST_FRAME {
            return Ok(());
        }
        let spare = self.shared.files().spare.take();
        let start = SegmentStart {
            ids: self.shared.ids(),
            salt: self.active.salt,
            first_sequence: self.durable_sequence + 1,
            revision: self.durable_revision,
            created_at: self.shared.clock.wall(),
            bytes: self.shared.segment_bytes,
        };
        let written = self.active.offset;
        self.active = ActiveSegment::create(&self.shared.dirs, spare, &start)?;
        let mut files = self.shared.files();
        if let Some(last) = files.segments.last_mut() {
            last.bytes = last.bytes.max(written);
        }
        files.segments.push(SegmentEntry {
            first_sequence: start.first_sequence,
            created_at: start.created_at,
            bytes: start.bytes,
        });
        Ok(())
    }

    pub(super) fn reject_if_latched(&self) -> Result<(), Error> {
        match &self.latched {
            Some(reason) => Err(Error::Latched { reason: Arc::clone(reason) }),
            None => Ok(()),
        }
    }

    pub(super) fn latch_on<T>(&mut self, result: Result<T, IoFailure>) -> Result<T, Error> {
        result.map_err(|failure| {
            let reason = failure.reason();
            self.latched = Some(Arc::clone(&reason));
            Error::Latched { reason }
        })
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        self.shared.is_closing.store(true, Ordering::Relaxed);
    }
}
