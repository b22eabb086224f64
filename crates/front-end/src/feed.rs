//! The latest changes, for the watchers of the server that writes. Older ones are read from the
//! engine.

use std::collections::VecDeque;

use decube_engine::Revision;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::draft::Change;
use crate::values::Head;

/// Size of the changes that are kept in memory.
const BYTES_MAX: usize = 64 << 20;

/// A watcher's batch ends with the revision that reaches this size.
pub(crate) const BATCH_BYTES: usize = 4 << 20;

/// The committed position that watchers may see.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Published {
    pub(crate) revision: Revision,
    pub(crate) compact_revision: Revision,
}

/// The recent changes of one term, for watchers. They end when it is dropped.
pub(crate) struct Feed {
    recent: Mutex<Recent>,
    published: watch::Sender<Published>,
}

struct Recent {
    /// All changes from this revision on are here.
    first: Revision,
    changes: VecDeque<Change>,
    bytes: usize,
}

impl Feed {
    pub(crate) fn new(head: &Head) -> Self {
        let first = Revision(head.revision.0 + 1);
        let recent = Recent { first, changes: VecDeque::new(), bytes: 0 };
        let (revision, compact_revision) = (head.revision, head.compact_revision);
        let (published, _) = watch::channel(Published { revision, compact_revision });
        Self { recent: Mutex::new(recent), published }
    }

    pub(crate) fn published(&self) -> watch::Receiver<Published> {
        self.published.subscribe()
    }

    /// Adds the changes of a batch that is written.
    pub(crate) fn publish(&self, head: &Head, changes: Vec<Change>) {
        let mut recent = self.recent.lock();
        recent.bytes += changes.iter().map(bytes).sum::<usize>();
        recent.changes.extend(changes);
        while recent.bytes > BYTES_MAX
            && let Some(oldest) = recent.changes.pop_front()
        {
            recent.bytes -= bytes(&oldest);
            recent.first = Revision(oldest.record.mod_revision().0 + 1);
        }
        drop(recent);
        let (revision, compact_revision) = (head.revision, head.compact_revision);
        self.published.send_replace(Published { revision, compact_revision });
    }

    /// A batch of the matching changes from a revision on, and the revision up to which it is
    /// complete; `None` if they begin before the kept ones.
    pub(crate) fn changes_from(
        &self,
        next: Revision,
        through: Revision,
        matches_filter: impl Fn(&Change) -> bool,
    ) -> Option<(Vec<Change>, Revision)> {
        let recent = self.recent.lock();
        if next < recent.first {
            return None;
        }
        let start = recent.changes.partition_point(|change| change.record.mod_revision() < next);
        let later = recent.changes.range(start..);
        let published = later.take_while(|change| change.record.mod_revision() <= through);
        let (mut batch, mut size, mut last) = (Vec::new(), 0, next);
        for change in published.filter(|change| matches_filter(change)) {
            if size >= BATCH_BYTES && change.record.mod_revision() > last {
                return Some((batch, last));
            }
            (size, last) = (size + bytes(change), change.record.mod_revision());
            batch.push(change.clone());
        }
        Some((batch, through))
    }
}

pub(crate) fn bytes(change: &Change) -> usize {
    change.record.size_bytes()
        + change.previous.as_ref().map_or(0, decube_engine::Record::size_bytes)
}
