//! The expected and the recovered content of a log.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use decube_engine::log::Log;
use decube_engine::vfs::{Faulty, Vfs};
use decube_engine::{
    Clock, DumpHead, DumpItem, Entry, Frame, LeaseId, LogLocation, OpenError, Options, Record,
    Replay, Revision, Storage, Version,
};

/// The store's directory on the simulated disk.
pub(crate) const LOG_DIR: &str = "/store/log";
pub(crate) const CHECKPOINT_DIR: &str = "/store/data";

/// A clock that advances by a second at each reading, so that retention removes files.
#[derive(Debug, Default)]
pub(crate) struct TickingClock(AtomicU64);

impl Clock for TickingClock {
    fn monotonic(&self) -> Duration {
        self.wall()
    }

    fn wall(&self) -> Duration {
        Duration::from_secs(self.0.fetch_add(1, Ordering::Relaxed))
    }
}

/// Options with small limits, so that a short script creates every kind of file.
pub(crate) fn options(disk: &Faulty) -> (Options, LogLocation) {
    let location = LogLocation {
        log_dir: PathBuf::from(LOG_DIR),
        checkpoint_dir: PathBuf::from(CHECKPOINT_DIR),
        vfs: Arc::new(disk.clone()) as Arc<dyn Vfs>,
    };
    let mut options = Options::new(Storage::Log(location.clone()));
    options.clock = Arc::new(TickingClock::default());
    options.segment_bytes = 6_000;
    options.checkpoint_bytes_min = 5_000;
    options.log_retention = Duration::from_secs(40);
    options.log_retention_bytes = 12_000;
    (options, location)
}

/// The recovered data.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Tape {
    pub(crate) items: Vec<DumpItem>,
    pub(crate) frames: Vec<Frame>,
}

impl Replay for Tape {
    fn restart(&mut self) {
        *self = Self::default();
    }

    fn item(&mut self, item: DumpItem) -> Result<(), String> {
        self.items.push(item);
        Ok(())
    }

    fn frame(&mut self, frame: Frame) -> Result<(), String> {
        self.frames.push(frame);
        Ok(())
    }
}

impl Tape {
    /// Opens the store on a disk.
    pub(crate) fn open(disk: &Faulty) -> Result<(Log, Self), OpenError> {
        let (options, location) = options(disk);
        Self::open_with(&options, &location)
    }

    /// Opens the store with other options than the usual ones.
    pub(crate) fn open_with(
        options: &Options,
        location: &LogLocation,
    ) -> Result<(Log, Self), OpenError> {
        let mut tape = Self::default();
        let log = Log::open(options, location, &mut tape)?;
        Ok((log, tape))
    }

    /// Checks that this equals the beginning of what was written, and returns its length.
    pub(crate) fn prefix_of(&self, written: &[Entry]) -> Result<u64, String> {
        let covered = match self.items.first() {
            Some(DumpItem::Head(head)) => usize::try_from(head.sequence).unwrap(),
            Some(other) => return Err(format!("the dump starts with {other:?}")),
            None => 0,
        };
        if covered > written.len() || covered > 0 && self.items != dump(&written[..covered]) {
            return Err(format!("the dump at {covered} differs from what was written"));
        }
        for (frame, sequence) in self.frames.iter().zip(covered + 1..) {
            if frame.sequence != sequence as u64 || written.get(sequence - 1) != Some(&frame.entry)
            {
                return Err(format!("where entry {sequence} should be is {frame:?}"));
            }
        }
        Ok((covered + self.frames.len()) as u64)
    }
}

/// A dump whose state is only the list of written entries, in valid order.
pub(crate) fn dump(written: &[Entry]) -> Vec<DumpItem> {
    let mut leases = BTreeMap::new();
    let mut versions: Vec<&Record> = Vec::new();
    for entry in written {
        match entry {
            Entry::Write { records, .. } => versions.extend(records),
            Entry::LeaseGrant { id, ttl_s, expires_at } => {
                let item = DumpItem::Lease { id: *id, ttl_s: *ttl_s, expires_at: *expires_at };
                leases.insert(*id, item);
            }
            _ => {}
        }
    }
    versions.sort_by_key(|record| (record.key(), record.order()));
    let records = versions.into_iter().cloned().map(DumpItem::Record);
    [DumpItem::Head(head(written))].into_iter().chain(leases.into_values()).chain(records).collect()
}

/// The head of that dump.
pub(crate) fn head(written: &[Entry]) -> DumpHead {
    let revision = written.iter().rev().find_map(|entry| match entry {
        Entry::Write { revision, .. } | Entry::LeaseEnd { revision, .. } => Some(*revision),
        _ => None,
    });
    DumpHead {
        sequence: written.len() as u64,
        term: 1,
        revision: revision.unwrap_or(Revision(1)),
        compact_revision: Revision(-1),
    }
}

/// A unique entry. The seed determines its kind and size.
pub(crate) fn entry(sequence: u64, seed: u64) -> Entry {
    let revision = Revision(i64::try_from(sequence).unwrap() + 1);
    let id = LeaseId(15 - 2 * i64::try_from(seed % 20).unwrap());
    let time = Duration::from_nanos(seed);
    match seed % 11 {
        0 => Entry::LeaseGrant { id, ttl_s: 60, expires_at: time },
        1 => Entry::LeaseKeepAlive { id, expires_at: time },
        2 => Entry::LeaseEnd { id, revision },
        3 => Entry::Compact { revision },
        4 => Entry::Write { revision, records: records(revision, 5, seed) },
        _ => Entry::Write { revision, records: records(revision, 1, seed) },
    }
}

fn records(revision: Revision, count: u32, seed: u64) -> Vec<Record> {
    let length = usize::try_from(seed / 11 % 700).unwrap();
    // Values contain no zeros, because a sector of zeros looks as if it had not been written.
    let value: Vec<u8> = (0..length).map(|at| u8::try_from(at % 255).unwrap() + 1).collect();
    let record = |sub_revision| {
        let key = format!("key-{}-{sub_revision}", seed % 97);
        if sub_revision == 3 {
            return Record::tombstone(key.as_bytes(), revision, sub_revision);
        }
        Record::put(&Version {
            key: key.as_bytes(),
            value: &value,
            create_revision: revision,
            mod_revision: revision,
            sub_revision,
            version: 1,
            lease: LeaseId::NONE,
        })
    };
    (0..count).map(record).collect()
}
