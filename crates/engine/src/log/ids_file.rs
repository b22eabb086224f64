//! The file `identity`, which contains the store's ids.

use std::time::Duration;

use super::directories::{Directories, read_header, write_header};
use crate::error::{IoFailure, OpenError};
use crate::format::{FileHeader, FileKind, StoreIds, VERSION_WITHOUT_AUTH};
use crate::types::Revision;

impl StoreIds {
    pub(crate) fn read(dirs: &Directories) -> Result<Self, OpenError> {
        let path = dirs.ids_path();
        Ok(read_header(&*dirs.open(&path)?, &path, FileKind::StoreIds)?.ids)
    }

    /// Writes the file, durably.
    pub(crate) fn write(&self, dirs: &Directories, created_at: Duration) -> Result<(), IoFailure> {
        let header = FileHeader {
            kind: FileKind::StoreIds,
            version: VERSION_WITHOUT_AUTH,
            salt: 0,
            ids: *self,
            sequence: 0,
            revision: Revision(0),
            created_at,
        };
        let unfinished = dirs.unfinished_log_path("identity");
        write_header(&*dirs.create(&unfinished, 0)?, &unfinished, &header)?;
        dirs.install(&unfinished, &dirs.ids_path())
    }
}
