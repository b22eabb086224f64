//! The directories of a store: file names, and the steps that put a file in place durably.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::swap::{LogBefore, Swap};
use super::window::Window;
use crate::error::{IoFailure, Named, OpenError};
use crate::format::{FileHeader, FileKind, HEADER_BYTES};
use crate::options::LogLocation;
use crate::values;
use crate::vfs::{Vfs, VfsFile, VfsLock};

pub(crate) const LOCK: &str = "lock";
const IDS_FILE: &str = "identity";
const ROLE: &str = "role";
pub(crate) const SEGMENT_SUFFIX: &str = ".log";
const CHECKPOINT_SUFFIX: &str = ".checkpoint";
const SWAP_SUFFIXES: [(&str, LogBefore); 2] =
    [(".install", LogBefore::Kept), (".reseed", LogBefore::Removed)];
/// A file that is being written. Opening the store removes such files.
pub(crate) const UNFINISHED_SUFFIX: &str = ".unfinished";

/// A prepared segment, which reserves space.
pub(crate) const SPARE_PREFIX: &str = "spare-";

/// A file that is being removed.
const REMOVED_SUFFIX: &str = ".removed";

/// The two directories of a store, locked.
#[derive(Debug)]
pub(crate) struct Directories {
    pub(crate) vfs: Arc<dyn Vfs>,
    log_dir: PathBuf,
    checkpoint_dir: PathBuf,
    /// Held while any part of the process may still write here.
    locks: Vec<Box<dyn VfsLock>>,
}

/// The files that were found, in order.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    pub(crate) has_ids_file: bool,
    /// The first sequence number of each segment.
    pub(crate) segments: Vec<u64>,
    /// The last sequence number of each checkpoint.
    pub(crate) checkpoints: Vec<u64>,
    /// A dump that is valid but does not have its final name yet.
    pub(crate) pending_swap: Option<Swap>,
}

impl Directories {
    /// Creates missing directories, and locks both.
    pub(crate) fn lock(location: &LogLocation) -> Result<Self, OpenError> {
        let LogLocation { log_dir, checkpoint_dir, vfs } = location.clone();
        let mut locks = Vec::new();
        vfs.create_dir_all(&log_dir).named("create", &log_dir)?;
        locks.push(lock(&*vfs, &log_dir)?);
        if checkpoint_dir != log_dir {
            vfs.create_dir_all(&checkpoint_dir).named("create", &checkpoint_dir)?;
            locks.push(lock(&*vfs, &checkpoint_dir)?);
        }
        Ok(Self { vfs, log_dir, checkpoint_dir, locks })
    }

    /// Lists the files, and removes those that an earlier process left unfinished or was removing,
    /// except for [`Directories::remove_spares`].
    pub(crate) fn list(&self) -> Result<Listing, IoFailure> {
        let mut listing = Listing::default();
        for dir in self.dirs() {
            for name in self.vfs.list(dir).named("list", dir)? {
                let is_left = [UNFINISHED_SUFFIX, REMOVED_SUFFIX].iter().any(|s| name.ends_with(s));
                if is_left && !is_spare(&name) {
                    self.remove(&dir.join(&name))?;
                }
                if dir == self.log_dir {
                    listing.has_ids_file |= name == IDS_FILE;
                    listing.segments.extend(sequence_of(&name, SEGMENT_SUFFIX));
                }
                if dir == self.checkpoint_dir {
                    listing.checkpoints.extend(sequence_of(&name, CHECKPOINT_SUFFIX));
                    for (suffix, before) in SWAP_SUFFIXES {
                        let pending = sequence_of(&name, suffix);
                        let pending = pending.map(|sequence| Swap { sequence, before });
                        listing.pending_swap = listing.pending_swap.or(pending);
                    }
                }
            }
        }
        listing.segments.sort_unstable();
        listing.checkpoints.sort_unstable();
        Ok(listing)
    }

    /// Removes all value files.
    pub(crate) fn remove_values(&self) -> Result<(), IoFailure> {
        self.remove_all(&self.checkpoint_dir, |name| name.ends_with(values::SUFFIX))
    }

    /// Removes the segments that an earlier process prepared. Recovery does so only when it needs
    /// their space: on a full disk, replayed values would take it.
    pub(crate) fn remove_spares(&self) -> Result<(), IoFailure> {
        self.remove_all(&self.log_dir, is_spare)
    }

    fn remove_all(&self, dir: &Path, predicate: fn(&str) -> bool) -> Result<(), IoFailure> {
        let names = self.vfs.list(dir).named("list", dir)?;
        names
            .iter()
            .filter(|name| predicate(name))
            .try_for_each(|name| self.remove(&dir.join(name)))
    }

    /// Makes all earlier changes of the directories durable.
    pub(crate) fn sync_dirs(&self) -> Result<(), IoFailure> {
        self.dirs().into_iter().try_for_each(|dir| self.vfs.sync_dir(dir).named("sync", dir))
    }

    pub(crate) fn ids_path(&self) -> PathBuf {
        self.log_dir.join(IDS_FILE)
    }

    /// The path of a file in the log directory.
    pub(crate) fn log_path(&self, name: &str) -> PathBuf {
        self.log_dir.join(name)
    }

    pub(crate) fn role_path(&self) -> PathBuf {
        self.log_dir.join(ROLE)
    }

    pub(crate) fn segment_path(&self, first_sequence: u64) -> PathBuf {
        self.log_dir.join(format!("{first_sequence:020}{SEGMENT_SUFFIX}"))
    }

    pub(crate) fn checkpoint_path(&self, sequence: u64) -> PathBuf {
        self.checkpoint_dir.join(format!("{sequence:020}{CHECKPOINT_SUFFIX}"))
    }

    /// The name that makes a dump valid before it gets its final one.
    pub(crate) fn swap_path(&self, swap: Swap) -> PathBuf {
        let suffix = SWAP_SUFFIXES.iter().find(|(_, other)| *other == swap.before);
        let suffix = suffix.map_or("", |(suffix, _)| suffix);
        self.checkpoint_dir.join(format!("{:020}{suffix}", swap.sequence))
    }

    /// The path of a dump while it is written.
    pub(crate) fn unfinished_checkpoint_path(&self, name: &str) -> PathBuf {
        self.checkpoint_dir.join(format!("{name}{UNFINISHED_SUFFIX}"))
    }

    /// The path of a log file while it is written.
    pub(crate) fn unfinished_log_path(&self, name: &str) -> PathBuf {
        self.log_dir.join(format!("{name}{UNFINISHED_SUFFIX}"))
    }

    pub(crate) fn open(&self, path: &Path) -> Result<Box<dyn VfsFile>, IoFailure> {
        self.vfs.open(path).named("open", path)
    }

    pub(crate) fn create(&self, path: &Path, bytes: u64) -> Result<Box<dyn VfsFile>, IoFailure> {
        self.check_locks()?;
        self.vfs.create(path, bytes).named("create", path)
    }

    pub(crate) fn remove(&self, path: &Path) -> Result<(), IoFailure> {
        self.check_locks()?;
        self.vfs.remove(path).named("remove", path)
    }

    /// Renames a file that will be removed, so that recovery ignores it. Durable after the
    /// directories are synced. Returns the new path.
    pub(crate) fn mark_removed(&self, path: &Path) -> Result<PathBuf, IoFailure> {
        self.check_locks()?;
        let mut marked = path.as_os_str().to_owned();
        marked.push(REMOVED_SUFFIX);
        self.vfs.rename(path, Path::new(&marked)).named("rename", path)?;
        Ok(marked.into())
    }

    /// Gives a file its final name, durably. Its content must be durable.
    pub(crate) fn install(&self, from: &Path, to: &Path) -> Result<(), IoFailure> {
        self.check_locks()?;
        self.vfs.rename(from, to).named("rename", from)?;
        let dir = to.parent().unwrap_or(to);
        self.vfs.sync_dir(dir).named("sync", dir)
    }

    /// Fails if the directories were removed or replaced. Another store may now use their paths.
    pub(crate) fn check_locks(&self) -> Result<(), IoFailure> {
        let Some(lost) = self.locks.iter().find(|lock| lock.is_lost()) else { return Ok(()) };
        let reason = "the data directory was removed or replaced while the store was open";
        Err(io::Error::new(io::ErrorKind::NotFound, reason)).named("hold", lost.path())
    }

    fn dirs(&self) -> Vec<&Path> {
        let mut dirs = vec![&*self.log_dir];
        if self.checkpoint_dir != self.log_dir {
            dirs.push(&self.checkpoint_dir);
        }
        dirs
    }
}

/// Writes a file's header and makes it durable.
pub(crate) fn write_header(
    file: &dyn VfsFile,
    path: &Path,
    header: &FileHeader,
) -> Result<(), IoFailure> {
    file.write_all_at(0, &header.encode()).named("write", path)?;
    file.sync_data().named("sync", path)
}

/// Reads the header of a file, which must be of this kind.
pub(crate) fn read_header(
    file: &dyn VfsFile,
    path: &Path,
    kind: FileKind,
) -> Result<FileHeader, OpenError> {
    let mut window = Window::with_chunk(file, HEADER_BYTES);
    let bytes = window.at(0, HEADER_BYTES).named("read", path)?;
    FileHeader::decode(bytes, kind).map_err(|bad| OpenError::bad_header(path, bad))
}

/// Locks a directory for this process.
pub(crate) fn lock(vfs: &dyn Vfs, dir: &Path) -> Result<Box<dyn VfsLock>, OpenError> {
    let path = dir.join(LOCK);
    match vfs.lock(&path) {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
            let pid = read_pid(vfs, &path).unwrap_or_default();
            Err(OpenError::Locked { path: dir.to_owned(), pid })
        }
        result => Ok(result.named("lock", &path)?),
    }
}

/// The process that holds a lock file. `None` if it has not written its pid yet.
fn read_pid(vfs: &dyn Vfs, path: &Path) -> Option<u32> {
    let mut text = [0; 16];
    let count = vfs.open(path).ok()?.read_at(0, &mut text).ok()?;
    std::str::from_utf8(text.get(..count)?).ok()?.trim().parse().ok()
}

/// The sequence number in a file's name.
pub(crate) fn sequence_of(name: &str, suffix: &str) -> Option<u64> {
    let number = name.strip_suffix(suffix)?;
    (number.len() == 20).then(|| number.parse().ok()).flatten()
}

fn is_spare(name: &str) -> bool {
    name.starts_with(SPARE_PREFIX) && name.ends_with(UNFINISHED_SUFFIX)
}
