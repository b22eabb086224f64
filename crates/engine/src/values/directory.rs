//! The value files in the directory of the checkpoints.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::Mutex;

use crate::error::{IoFailure, Named};
use crate::options::{LogLocation, Options};
use crate::vfs::{Vfs, VfsFile};

pub(crate) const SUFFIX: &str = ".values";

/// A value file is as long as this many log segments. Offsets in a file have 32 bits.
const SEGMENTS: u64 = 4;
const FILE_BYTES_MAX: u64 = 1 << 31;

/// Creates, opens and removes value files.
#[derive(Debug)]
pub(crate) struct ValueDirectory {
    vfs: Arc<dyn Vfs>,
    path: PathBuf,
    /// A file ends with the message that reaches this size.
    pub(super) file_bytes: u32,
    /// Smaller values stay in memory.
    pub(super) value_bytes_min: usize,
    /// The number of the last file. Set at the first use, when the directory is locked.
    last: OnceLock<AtomicU32>,
    /// Files that were opened. They are used as long as anything refers to them.
    opened: Mutex<BTreeMap<u32, Weak<ValueFile>>>,
    /// Whether there may be any file. Most stores have none.
    has_files: AtomicBool,
    /// Whether new names may not be durable.
    is_dirty: AtomicBool,
}

/// An open value file.
#[derive(Debug)]
pub(crate) struct ValueFile {
    pub(super) number: u32,
    /// The length when it was opened; 0 for a new file.
    pub(super) bytes_at_opening: u64,
    file: Box<dyn VfsFile>,
    /// Whether it contains bytes that may not be durable.
    is_dirty: AtomicBool,
    /// Whether a sync failed, after which the system may have lost some bytes.
    is_unsafe: AtomicBool,
}

impl ValueDirectory {
    pub(super) fn new(location: &LogLocation, options: &Options) -> Self {
        let file_bytes = options.segment_bytes.saturating_mul(SEGMENTS).min(FILE_BYTES_MAX);
        Self {
            vfs: Arc::clone(&location.vfs),
            path: location.checkpoint_dir.clone(),
            file_bytes: u32::try_from(file_bytes).unwrap_or(u32::MAX),
            value_bytes_min: options.value_bytes_min,
            last: OnceLock::new(),
            opened: Mutex::default(),
            has_files: AtomicBool::new(true),
            is_dirty: AtomicBool::default(),
        }
    }

    /// Returns a number that no file had. If the directory cannot be read, creating the file fails.
    pub(super) fn next_number(&self) -> u32 {
        self.last().fetch_add(1, Ordering::Relaxed) + 1
    }

    pub(super) fn last_number(&self) -> u32 {
        self.last().load(Ordering::Relaxed)
    }

    fn last(&self) -> &AtomicU32 {
        self.last.get_or_init(|| {
            let last = self.numbers().ok().and_then(|numbers| numbers.last().copied());
            AtomicU32::new(last.unwrap_or_default())
        })
    }

    pub(super) fn create(&self, number: u32) -> Result<Arc<ValueFile>, IoFailure> {
        let path = self.path_of(number);
        // Held until it is known that the new file is used.
        let mut opened = self.opened.lock();
        self.has_files.store(true, Ordering::SeqCst);
        let file = self.vfs.create(&path, 0).named("create", &path)?;
        self.is_dirty.store(true, Ordering::SeqCst);
        let file = Arc::new(ValueFile::new(number, file, 0));
        opened.insert(number, Arc::downgrade(&file));
        Ok(file)
    }

    pub(super) fn open(&self, number: u32) -> Result<Arc<ValueFile>, IoFailure> {
        let path = self.path_of(number);
        let mut opened = self.opened.lock();
        let file = self.vfs.open(&path).named("open", &path)?;
        let bytes = file.len().named("measure", &path)?;
        let file = Arc::new(ValueFile::new(number, file, bytes));
        opened.insert(number, Arc::downgrade(&file));
        Ok(file)
    }

    /// Removes the files that nothing uses, except those that `is_needed` names.
    pub(super) fn remove_unused(&self, is_needed: impl Fn(u32) -> bool) -> Result<(), IoFailure> {
        if !self.has_files.swap(false, Ordering::SeqCst) {
            return Ok(());
        }
        let numbers = self.numbers();
        if !numbers.as_ref().is_ok_and(Vec::is_empty) {
            self.has_files.store(true, Ordering::SeqCst);
        }
        for number in numbers? {
            let mut opened = self.opened.lock();
            let is_used = opened.get(&number).is_some_and(|file| file.strong_count() > 0);
            if is_used || is_needed(number) {
                continue;
            }
            opened.remove(&number);
            let path = self.path_of(number);
            self.vfs.remove(&path).named("remove", &path)?;
        }
        Ok(())
    }

    /// Makes the names of new files durable.
    pub(super) fn sync(&self) -> Result<(), IoFailure> {
        if !self.is_dirty.swap(false, Ordering::SeqCst) {
            return Ok(());
        }
        let synced = self.vfs.sync_dir(&self.path).named("sync", &self.path);
        synced.inspect_err(|_| self.is_dirty.store(true, Ordering::SeqCst))
    }

    /// The numbers of the files, in order.
    fn numbers(&self) -> Result<Vec<u32>, IoFailure> {
        let names = self.vfs.list(&self.path).named("list", &self.path)?;
        let number = |name: &String| name.strip_suffix(SUFFIX)?.parse().ok();
        let mut numbers: Vec<u32> = names.iter().filter_map(number).collect();
        numbers.sort_unstable();
        Ok(numbers)
    }

    fn path_of(&self, number: u32) -> PathBuf {
        self.path.join(format!("{number:010}{SUFFIX}"))
    }
}

impl ValueFile {
    fn new(number: u32, file: Box<dyn VfsFile>, bytes_at_opening: u64) -> Self {
        let (is_dirty, is_unsafe) = Default::default();
        Self { number, bytes_at_opening, file, is_dirty, is_unsafe }
    }

    pub(super) fn path(&self) -> &Path {
        self.file.path()
    }

    pub(super) fn content(&self) -> &dyn VfsFile {
        &*self.file
    }

    pub(super) fn read(&self, offset: u32, buffer: &mut [u8]) -> io::Result<()> {
        let mut done = 0;
        while let Some(rest) = buffer.get_mut(done..).filter(|rest| !rest.is_empty()) {
            match self.file.read_at(u64::from(offset) + done as u64, rest)? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                bytes => done += bytes,
            }
        }
        Ok(())
    }

    pub(super) fn write(&self, offset: u32, bytes: &[u8]) -> io::Result<()> {
        let written = self.file.write_all_at(u64::from(offset), bytes);
        // Afterwards, because a sync during the write would not include it.
        self.is_dirty.store(true, Ordering::SeqCst);
        written
    }

    /// Makes everything that was written durable.
    pub(super) fn sync(&self) -> Result<(), IoFailure> {
        if self.is_unsafe.load(Ordering::SeqCst) {
            return Err(io::Error::other("an earlier sync failed")).named("sync", self.path());
        }
        if self.is_dirty.swap(false, Ordering::SeqCst) {
            let synced = self.file.sync_data().named("sync", self.path());
            return synced.inspect_err(|_| self.is_unsafe.store(true, Ordering::SeqCst));
        }
        Ok(())
    }

    pub(super) fn bytes(&self) -> Result<u64, IoFailure> {
        self.file.len().named("measure", self.path())
    }
}
