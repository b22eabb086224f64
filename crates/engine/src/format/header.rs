//! The first 64 bytes of every file of the store except `lock`.
//!
//! Magic, version and checksum keep their positions in all future versions, so that an old program
//! can distinguish a newer file from a damaged one. Layout in `docs/internals/store-format.md`,
//! section 2.

use std::time::Duration;

use bytes::{Buf, BufMut};

use super::StoreIds;
use crate::types::Revision;

/// The newest version that can be read.
pub const FORMAT_VERSION: u32 = 3;

/// The version of segments and dumps that contain users and roles. All other files have version 1,
/// so that older programs can read a store that never had any.
pub(crate) const VERSION_WITH_AUTH: u32 = 2;

pub(crate) const VERSION_WITHOUT_AUTH: u32 = 1;

/// The version of checkpoints that refer to value files.
pub(crate) const VERSION_WITH_POINTERS: u32 = 3;

/// Length of a header. The content follows it.
pub(crate) const HEADER_BYTES: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileKind {
    StoreIds,
    Segment,
    Checkpoint,
    Role,
    Side,
}

impl FileKind {
    fn magic(self) -> [u8; 8] {
        *match self {
            Self::StoreIds => b"DECUBEID",
            Self::Segment => b"DECUBELG",
            Self::Checkpoint => b"DECUBECP",
            Self::Role => b"DECUBERO",
            Self::Side => b"DECUBESF",
        }
    }
}

/// Why bytes are not a valid header of the expected kind.
#[derive(Clone, Copy, Debug)]
pub(crate) enum BadHeader {
    Damaged(&'static str),
    Newer { found: u32, supported: u32 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FileHeader {
    pub(crate) kind: FileKind,
    pub(crate) version: u32,
    /// Seeds every checksum in the file, so that bytes of another file are never valid here.
    pub(crate) salt: u32,
    pub(crate) ids: StoreIds,
    /// The first sequence number of a segment, the last of a checkpoint; otherwise 0.
    pub(crate) sequence: u64,
    /// The store's revision before a segment's first frame, or of a checkpoint; otherwise 0.
    pub(crate) revision: Revision,
    /// Wall time.
    pub(crate) created_at: Duration,
}

impl FileHeader {
    pub(crate) fn encode(&self) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        let mut out = &mut bytes[..];
        out.put_slice(&self.kind.magic());
        out.put_u32_le(self.version);
        out.put_u32_le(self.salt);
        out.put_u64_le(self.ids.cluster_id);
        out.put_u64_le(self.ids.member_id);
        out.put_u64_le(self.sequence);
        out.put_i64_le(self.revision.0);
        out.put_u64_le(nanoseconds(self.created_at));
        seal(&mut bytes);
        bytes
    }

    /// Decodes a header, which must be of this kind.
    pub(crate) fn decode(bytes: &[u8], kind: FileKind) -> Result<Self, BadHeader> {
        let short = |_| BadHeader::Damaged("the header is incomplete");
        let (mut body, mut checksum) = bytes
            .split_at_checked(HEADER_BYTES - 4)
            .ok_or(BadHeader::Damaged("the header is incomplete"))?;
        if checksum.try_get_u32_le().map_err(short)? != crc32c::crc32c(body) {
            return Err(BadHeader::Damaged("the header's checksum is wrong"));
        }
        let mut magic = [0; 8];
        body.try_copy_to_slice(&mut magic).map_err(short)?;
        if magic != kind.magic() {
            return Err(BadHeader::Damaged("it is a file of another kind"));
        }
        let found = body.try_get_u32_le().map_err(short)?;
        if found > FORMAT_VERSION {
            return Err(BadHeader::Newer { found, supported: FORMAT_VERSION });
        }
        Ok(Self {
            kind,
            version: found,
            salt: body.try_get_u32_le().map_err(short)?,
            ids: StoreIds {
                cluster_id: body.try_get_u64_le().map_err(short)?,
                member_id: body.try_get_u64_le().map_err(short)?,
            },
            sequence: body.try_get_u64_le().map_err(short)?,
            revision: Revision(body.try_get_i64_le().map_err(short)?),
            created_at: Duration::from_nanos(body.try_get_u64_le().map_err(short)?),
        })
    }
}

/// Converts a time to the stored format: nanoseconds since the Unix epoch, up to the year 2554.
pub(crate) fn nanoseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

/// Writes the checksum into the last four bytes.
fn seal(bytes: &mut [u8; HEADER_BYTES]) {
    let (body, mut checksum) = bytes.split_at_mut(HEADER_BYTES - 4);
    checksum.put_u32_le(crc32c::crc32c(body));
}

/// A header with a value in every field.
#[cfg(test)]
pub(crate) fn sample(kind: FileKind) -> FileHeader {
    FileHeader {
        kind,
        version: VERSION_WITHOUT_AUTH,
        salt: 0x0102_0304,
        ids: StoreIds { cluster_id: 0x1111_2222_3333_4444, member_id: 5 },
        sequence: 42,
        revision: Revision(17),
        created_at: Duration::from_nanos(1_700_000_000_123_456_789),
    }
}

/// Changes a file's version to the next one.
#[cfg(test)]
pub(crate) fn raise_version(file: &dyn crate::vfs::VfsFile) {
    let mut bytes = [0; HEADER_BYTES];
    file.read_at(0, &mut bytes).unwrap();
    bytes[8..12].copy_from_slice(&(FORMAT_VERSION + 1).to_le_bytes());
    seal(&mut bytes);
    file.write_all_at(0, &bytes).unwrap();
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header() -> FileHeader {
        sample(FileKind::Segment)
    }

    #[test]
    fn a_header_reads_back_as_written() {
        let read = FileHeader::decode(&header().encode(), FileKind::Segment);
        assert_eq!(read.unwrap(), header());
    }

    #[test]
    fn a_newer_version_is_distinguished_from_damage() {
        let mut bytes = header().encode();
        bytes[8..12].copy_from_slice(&(FORMAT_VERSION + 1).to_le_bytes());
        let flipped = FileHeader::decode(&bytes, FileKind::Segment);
        assert!(matches!(flipped, Err(BadHeader::Damaged(_))));
        seal(&mut bytes);
        let newer = FileHeader::decode(&bytes, FileKind::Segment);
        assert!(matches!(newer, Err(BadHeader::Newer { found: 4, supported: 3 })));
    }

    #[test]
    fn another_kind_of_file_is_rejected() {
        let read = FileHeader::decode(&header().encode(), FileKind::Checkpoint);
        assert!(matches!(read, Err(BadHeader::Damaged(_))));
    }
}
