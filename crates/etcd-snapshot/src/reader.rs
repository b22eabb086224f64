//! Reading a snapshot of `etcdctl snapshot save`, or the database of a stopped member.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::Path;

use decube_bbolt::Database;
use decube_engine::{Import, LeaseId, Record, Revision};
use decube_snapshot::Digest;
use prost::Message as _;

use crate::error::Error;
use crate::{DIGEST_BYTES, schema, users};

/// A digest follows the pages if the length is that much above a multiple of a disk block.
const DISK_BLOCK_BYTES: u64 = 512;

/// The beginnings of compressed files.
const PACKED: [(&[u8], &str); 6] = [
    (b"\x1f\x8b", "gzip"),
    (b"\x28\xb5\x2f\xfd", "zstd"),
    (b"\xfd7zXZ", "xz"),
    (b"BZh", "bzip2"),
    (b"PK\x03\x04", "zip"),
    (b"\x04\x22\x4d\x18", "lz4"),
];

/// Reads a whole file of etcd 3.4 or later. Alarms and members belong to the old cluster and are not
/// read.
pub fn read(path: &Path) -> Result<Import, Error> {
    let mut file = File::open(path)?;
    if file.metadata()?.is_dir() {
        return Err(Error::Foreign { reason: "it is a directory; etcd's is member/snap/db in it" });
    }
    check_free(&file)?;
    check_format(&mut file)?;
    let is_whole = has_its_digest(&mut file)?;
    // Another kind of file may have the length of a snapshot, so this error comes first.
    let mut database = Database::open(file)?;
    if !is_whole {
        let reason = "its SHA-256 differs from the one at its end".into();
        return Err(Error::Damaged { reason });
    }
    let (revision, compact_revision) = (Revision(1), Revision(-1));
    let mut import = Import { revision, compact_revision, ..Import::default() };
    let buckets = database.buckets()?;
    if !buckets.iter().any(|bucket| bucket.name == schema::KEY.as_bytes()) {
        return Err(Error::Foreign { reason: "it is a bbolt database without the bucket \"key\"" });
    }
    for bucket in &buckets {
        let take: fn(&mut Import, &[u8], &[u8]) -> Option<()> =
            match str::from_utf8(&bucket.name).unwrap_or_default() {
                schema::KEY => take_version,
                schema::LEASE => take_lease,
                schema::META => take_meta,
                schema::AUTH => users::take_settings,
                schema::AUTH_ROLES => users::take_role,
                schema::AUTH_USERS => users::take_user,
                // Read all the same, to notice damage.
                _ => |_, _, _| Some(()),
            };
        database.read(bucket, |key, value| {
            take(&mut import, key, value).ok_or_else(|| Error::Damaged {
                reason: format!(
                    "the item \"{}\" of the bucket \"{}\" is malformed",
                    key.escape_ascii(),
                    bucket.name.escape_ascii()
                ),
            })
        })?;
    }
    // The versions up to the compaction may all be deleted.
    import.revision = import.revision.max(import.compact_revision);
    import.term = import.term.saturating_add(1);
    Ok(import)
}

/// etcd locks its database while it runs. A copy would have inconsistent pages.
fn check_free(file: &File) -> Result<(), Error> {
    use rustix::fs::{FlockOperation, flock};
    match flock(file, FlockOperation::NonBlockingLockShared) {
        Err(rustix::io::Errno::WOULDBLOCK) => Err(Error::InUse),
        // Some file systems have no locks.
        _ => Ok(()),
    }
}

fn check_format(file: &mut File) -> Result<(), Error> {
    let mut start = Vec::new();
    file.by_ref().take(8).read_to_end(&mut start)?;
    let packed = PACKED.iter().find(|(magic, _)| start.starts_with(magic));
    packed.map_or(Ok(()), |&(_, program)| Err(Error::Compressed { program }))
}

/// Whether the digest of a snapshot is right; the database of a member has none.
fn has_its_digest(file: &mut File) -> Result<bool, Error> {
    let length = file.metadata()?.len();
    if length % DISK_BLOCK_BYTES != DIGEST_BYTES as u64 {
        return Ok(true);
    }
    file.seek(SeekFrom::Start(0))?;
    let mut digest = Digest::new();
    let mut pages = file.by_ref().take(length - DIGEST_BYTES as u64);
    let mut buffer = vec![0; 1 << 20];
    loop {
        match pages.read(&mut buffer)? {
            0 => break,
            bytes => digest.update(buffer.get(..bytes).unwrap_or_default()),
        }
    }
    let mut expected = [0; DIGEST_BYTES];
    file.read_exact(&mut expected)?;
    Ok(digest.finish() == expected)
}

fn take_version(import: &mut Import, key: &[u8], message: &[u8]) -> Option<()> {
    let (revision, sub_revision, is_tombstone) = schema::parse_revision(key)?;
    import.revision = import.revision.max(revision);
    // `etcdutl snapshot restore --bump-revision` writes a revision without a key.
    if !message.is_empty() {
        import.records.push(Record::decode(revision, sub_revision, is_tombstone, message)?);
    }
    Some(())
}

fn take_lease(import: &mut Import, _: &[u8], value: &[u8]) -> Option<()> {
    let schema::Lease { id, ttl_s, .. } = schema::Lease::decode(value).ok()?;
    import.leases.push((LeaseId(id), ttl_s.max(1)));
    Some(())
}

fn take_meta(import: &mut Import, key: &[u8], value: &[u8]) -> Option<()> {
    if key == schema::TERM {
        import.term = u64::from_be_bytes(value.try_into().ok()?);
    }
    // A scheduled compaction that was not finished is in effect too.
    if key == schema::FINISHED_COMPACTION || key == schema::SCHEDULED_COMPACTION {
        let (revision, ..) = schema::parse_revision(value)?;
        import.compact_revision = import.compact_revision.max(revision);
    }
    Some(())
}
