//! Writing a snapshot while the store runs.
//!
//! The file is read front to back by a client, and its first pages depend on the size of
//! everything, so the dump is read twice: once to count pages and once to write them. All buckets
//! except the one of keys are small, and are prepared in memory.

use std::collections::BTreeMap;

use decube_bbolt::{FileWriter, PlannedBucket, TreeWriter};
use decube_engine::{AuthChange, DumpByRevision, DumpHead, DumpItem, Engine, Error};
use decube_snapshot::Digest;

use crate::schema::{self, VersionKeys};
use crate::users;

type Items = BTreeMap<Vec<u8>, Vec<u8>>;

/// Produces a snapshot piece by piece. It blocks, and holds a few pages and 8 bytes for each key.
#[derive(Debug)]
pub struct SnapshotWriter {
    dump: DumpByRevision,
    version_keys: VersionKeys,
    file: FileWriter,
    /// The buckets that are not written yet, the next one first. The one of keys has no items here.
    buckets: std::vec::IntoIter<(&'static str, Items)>,
    stage: Stage,
    digest: Digest,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    NextBucket,
    Keys,
    Digest,
    End,
}

impl SnapshotWriter {
    /// Fixes the revision of the snapshot and counts its pages. `version` is the version of etcd's
    /// storage format, such as 3.7.0.
    pub fn open(engine: &Engine, version: &str) -> Result<Self, Error> {
        let mut dump = engine.dump_by_revision()?;
        let mut buckets = small_buckets(&dump, version);
        let mut planned = Vec::with_capacity(schema::BUCKETS.len());
        for name in schema::BUCKETS {
            let mut tree = TreeWriter::counting();
            for (key, value) in buckets.entry(name).or_default() {
                tree.push(key, value);
            }
            if name == schema::KEY {
                each_version(&mut dump, |key, message| tree.push(key, message))?;
            }
            planned.push(PlannedBucket { name, tree: tree.finish() });
        }
        Ok(Self {
            dump,
            version_keys: VersionKeys::default(),
            file: FileWriter::new(planned),
            buckets: buckets.into_iter().collect::<Vec<_>>().into_iter(),
            stage: Stage::NextBucket,
            digest: Digest::new(),
        })
    }

    /// The size of the snapshot, without its digest.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.file.size_bytes()
    }

    /// The snapshot's revision and log position.
    #[must_use]
    pub fn head(&self) -> &DumpHead {
        self.dump.head()
    }

    /// Returns the next bytes: at least `bytes_min` of them, then the digest separately, then none.
    pub fn take(&mut self, bytes_min: usize) -> Result<Vec<u8>, Error> {
        while self.file.ready_bytes() < bytes_min.max(1) {
            match self.stage {
                Stage::NextBucket => self.next_bucket(),
                Stage::Keys => self.keys()?,
                Stage::Digest | Stage::End => break,
            }
        }
        let pages = self.file.take();
        if pages.is_empty() && self.stage == Stage::Digest {
            self.stage = Stage::End;
            return Ok(std::mem::take(&mut self.digest).finish().to_vec());
        }
        self.digest.update(&pages);
        Ok(pages)
    }

    fn next_bucket(&mut self) {
        match self.buckets.next() {
            Some((schema::KEY, _)) => self.stage = Stage::Keys,
            Some((_, items)) => {
                for (key, value) in &items {
                    self.file.push(key, value);
                }
                self.file.end_bucket();
            }
            None => self.stage = Stage::Digest,
        }
    }

    fn keys(&mut self) -> Result<(), Error> {
        let records = self.dump.take()?;
        if records.is_empty() {
            self.file.end_bucket();
            self.stage = Stage::NextBucket;
        }
        for record in records {
            self.version_keys.with_key_of(&record, |key| self.file.push(key, record.message()));
        }
        Ok(())
    }
}

fn each_version(
    dump: &mut DumpByRevision,
    mut take: impl FnMut(&[u8], &[u8]),
) -> Result<(), Error> {
    let mut version_keys = VersionKeys::default();
    loop {
        let records = dump.take()?;
        if records.is_empty() {
            return Ok(());
        }
        for record in records {
            version_keys.with_key_of(&record, |key| take(key, record.message()));
        }
    }
}

/// The items of all buckets except the one of keys. etcd adds its members when it restores the
/// snapshot.
fn small_buckets(dump: &DumpByRevision, version: &str) -> BTreeMap<&'static str, Items> {
    let mut buckets = BTreeMap::<_, Items>::new();
    for item in dump.small_items() {
        let (name, (key, value)) = match item {
            DumpItem::Alarm(alarm) => (schema::ALARM, schema::alarm(*alarm)),
            DumpItem::Lease { id, ttl_s, .. } => (schema::LEASE, schema::lease(*id, *ttl_s)),
            DumpItem::Auth(AuthChange::User(user)) => (schema::AUTH_USERS, users::user(user)),
            DumpItem::Auth(AuthChange::Role(role)) => (schema::AUTH_ROLES, users::role(role)),
            DumpItem::Auth(AuthChange::Settings(settings)) => {
                buckets.entry(schema::AUTH).or_default().extend(users::settings(settings));
                continue;
            }
            DumpItem::Auth(_) | DumpItem::Head(_) | DumpItem::Record(_) => continue,
        };
        buckets.entry(name).or_default().insert(key, value);
    }
    let DumpHead { sequence, term, compact_revision, .. } = *dump.head();
    let cluster = Items::from([(schema::CLUSTER_VERSION.to_vec(), version.into())]);
    buckets.insert(schema::CLUSTER, cluster);
    // etcd takes 0 for a missing index or term.
    let mut meta = Items::from([
        (schema::CONSISTENT_INDEX.to_vec(), sequence.max(1).to_be_bytes().to_vec()),
        (schema::TERM.to_vec(), term.max(1).to_be_bytes().to_vec()),
        (schema::STORAGE_VERSION.to_vec(), version.into()),
    ]);
    if compact_revision.0 >= 0 {
        let compacted = schema::revision(compact_revision, 0).to_vec();
        meta.insert(schema::SCHEDULED_COMPACTION.to_vec(), compacted.clone());
        meta.insert(schema::FINISHED_COMPACTION.to_vec(), compacted);
    }
    buckets.insert(schema::META, meta);
    buckets
}
