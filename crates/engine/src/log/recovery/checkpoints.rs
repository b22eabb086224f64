//! Loading the checkpoint that recovery starts from.

use std::path::{Path, PathBuf};

use super::{Recovered, Recovery, fresh};
use crate::entry::DumpItem;
use crate::error::OpenError;
use crate::format::{FileHeader, FileKind, VERSION_WITH_POINTERS};
use crate::log::checkpoint;
use crate::log::directories::{Listing, read_header};
use crate::log::segment::SegmentFile;
use crate::vfs::VfsFile;

impl Recovery<'_> {
    /// Loads the newest undamaged checkpoint that the log continues. Returns the damage of the
    /// newest one if it was skipped.
    pub(super) fn load_checkpoint(
        &mut self,
        listing: &Listing,
        segments: &[SegmentFile],
    ) -> Result<Option<OpenError>, OpenError> {
        let mut damage = None;
        for sequence in listing.checkpoints.iter().rev() {
            let path = self.dirs.checkpoint_path(*sequence);
            let Some(found) = self.try_checkpoint(*sequence, &path)? else { break };
            self.recovered.damaged_checkpoints.push((path, found.to_string()));
            damage.get_or_insert(found);
        }
        let reached = self.recovered.checkpoint_sequence + 1;
        match (segments.first(), damage) {
            (Some(first), damage) if first.header.sequence <= reached => Ok(damage),
            // No log continues the older state, so the damage of the newer one is the reason to
            // report.
            (_, Some(damage)) => Err(damage),
            (Some(first), None) => Err(OpenError::corrupt(
                &first.path,
                0,
                format!(
                    "the log begins at sequence number {}, and no checkpoint reaches up to it",
                    first.header.sequence
                ),
            )),
            (None, None) => {
                Err(OpenError::corrupt(&self.dirs.segment_path(reached), 0, "the log is missing"))
            }
        }
    }

    /// Removes the value files that an interrupted start or restore left, if no checkpoint needs any.
    pub(super) fn remove_orphans(&self, listing: &Listing) -> Result<(), OpenError> {
        for sequence in &listing.checkpoints {
            let path = self.dirs.checkpoint_path(*sequence);
            let header = read_header(&*self.dirs.open(&path)?, &path, FileKind::Checkpoint);
            if !header.is_ok_and(|header| header.version < VERSION_WITH_POINTERS) {
                return Ok(());
            }
        }
        Ok(self.dirs.remove_values()?)
    }

    /// Loads one checkpoint. Returns its damage, with nothing loaded, or an error if it is intact
    /// but cannot be used.
    fn try_checkpoint(
        &mut self,
        sequence: u64,
        path: &Path,
    ) -> Result<Option<OpenError>, OpenError> {
        let file = self.dirs.open(path)?;
        let header = match read_header(&*file, path, FileKind::Checkpoint) {
            Ok(header) => header,
            Err(damage @ OpenError::Corrupt { .. }) => return Ok(Some(damage)),
            Err(error) => return Err(error),
        };
        self.check_ids(&header, path)?;
        self.has_pointers = header.version >= VERSION_WITH_POINTERS;
        let damage = match self.read_dump(&*file, path, &header) {
            Ok(()) if self.recovered.checkpoint_sequence == sequence => return Ok(None),
            Ok(()) => OpenError::corrupt(
                path,
                0,
                "the sequence numbers in its content and its name differ",
            ),
            Err(damage @ OpenError::Corrupt { .. }) => damage,
            Err(error) => return Err(error),
        };
        self.applier.restart();
        let damaged_checkpoints = std::mem::take(&mut self.recovered.damaged_checkpoints);
        self.recovered = Recovered { damaged_checkpoints, ..fresh() };
        self.dump_bytes = 0;
        Ok(Some(damage))
    }

    fn read_dump(
        &mut self,
        file: &dyn VfsFile,
        path: &Path,
        header: &FileHeader,
    ) -> Result<(), OpenError> {
        let (applier, recovered) = (&mut *self.applier, &mut self.recovered);
        self.dump_bytes = checkpoint::read(file, path, header, &mut |item| {
            if let DumpItem::Head(head) = &item {
                recovered.checkpoint_sequence = head.sequence;
                recovered.sequence = head.sequence;
                recovered.term = head.term;
                recovered.revision = head.revision;
            }
            applier.item(item);
            Ok(())
        })?;
        self.settle(path)
    }

    /// Renames damaged checkpoints, so that later recoveries ignore them.
    pub(super) fn rename_damaged(&mut self) -> Result<(), OpenError> {
        for (path, _) in &mut self.recovered.damaged_checkpoints {
            let mut renamed = path.clone().into_os_string();
            renamed.push(".damaged");
            let renamed = PathBuf::from(renamed);
            self.dirs.install(path, &renamed)?;
            *path = renamed;
        }
        Ok(())
    }
}
