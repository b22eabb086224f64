//! The file system interface. All IO of the store uses [`Vfs`], so that tests can inject faults.

#[cfg(test)]
mod contract;
mod disk;
mod faulty;

use std::fmt;
use std::io;
use std::path::Path;

pub use disk::Disk;
pub use faulty::{Crash, Errno, Fault, Faulty};

/// The largest common block size of disks, for direct IO.
pub const DISK_BLOCK_BYTES: usize = 4096;

/// The file system operations that the store needs.
pub trait Vfs: Send + Sync + 'static + fmt::Debug {
    /// Creates a directory and its parents, durably.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Returns the names of the files in a directory, unordered and without subdirectories.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;
    /// Creates a file that must not exist, with `reserve_bytes` zero bytes, and reserves their
    /// space if the file system supports it. Durable after the file and its directory are synced.
    fn create(&self, path: &Path, reserve_bytes: u64) -> io::Result<Box<dyn VfsFile>>;
    /// Opens an existing file for reading and writing.
    fn open(&self, path: &Path) -> io::Result<Box<dyn VfsFile>>;
    /// Renames a file and replaces an existing one. Durable after the directory is synced.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file. Durable after the directory is synced.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Makes creations, renames and removals in a directory durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    /// Locks the file at `path` for this process and writes the pid into it. Fails with
    /// `WouldBlock` if it is locked. The lock is released when the guard is dropped or the process
    /// ends.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn VfsLock>>;
}

/// An open file. Offsets are explicit, so that readers and the writer need no shared cursor.
pub trait VfsFile: Send + Sync + fmt::Debug {
    /// Reads up to `buffer.len()` bytes; 0 only at the end.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize>;
    /// Writes all bytes.
    fn write_all_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Writes all bytes without leaving work for a later sync, which would delay other threads.
    /// Only a sync makes them durable. If offset, length and memory are aligned to
    /// [`DISK_BLOCK_BYTES`], the disk reads them without a copy.
    fn write_through(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.write_all_at(offset, bytes)?;
        self.sync_data()
    }
    /// Makes all written bytes durable (`fdatasync`).
    fn sync_data(&self) -> io::Result<()>;
    /// Whether the file system is known to overwrite a block on the disk without changing metadata.
    fn overwrites_in_place(&self) -> bool {
        true
    }
    /// The file's length.
    fn len(&self) -> io::Result<u64>;
    /// Whether the file is empty.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Truncates or extends the file.
    fn set_len(&self, bytes: u64) -> io::Result<()>;
    /// The path, for error messages.
    fn path(&self) -> &Path;
}

/// Holds a lock file until dropped.
pub trait VfsLock: Send + Sync + fmt::Debug {
    /// The path.
    fn path(&self) -> &Path;
    /// Whether the file was removed or replaced, so that the lock no longer excludes other
    /// processes. False if that cannot be determined.
    fn is_lost(&self) -> bool;
}
