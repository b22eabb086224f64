//! Reading history for a watcher that is behind, in limited batches.

use super::events::Events;
use super::interest::Interest;
use crate::error::Error;
use crate::state::{Batch, Change, KeyHistory, Span};
use crate::store::Core;
use crate::types::Revision;

/// Reading more keys would cost as much as the next batch of history.
const KEYS_MAX: usize = 256;

/// The result of reading a batch.
pub(crate) enum Batched {
    /// All events of the watcher from the requested revision through `through`.
    Events { events: Events, through: Revision, published: Revision },
    /// Part of the history is compacted.
    Compacted(Revision),
    /// The state on which the watcher was created was replaced.
    Replaced,
    /// A value cannot be read.
    Failed(Error),
}

/// Reads from `next` on, in the state with this generation.
pub(crate) fn read(core: &Core, interest: &Interest, next: Revision, generation: u64) -> Batched {
    let state = core.state.read();
    if state.generation != generation {
        return Batched::Replaced;
    }
    let published = state.published.revision;
    let compact_revision = state.published.compact_revision;
    if next < compact_revision {
        return Batched::Compacted(compact_revision);
    }
    let (mut changes, through) = match Span::of(&interest.range) {
        Span::Key(key) => match state.index.get(key) {
            Some(history) => read_key(history, next, published),
            None => (Vec::new(), published),
        },
        Span::Interval(from, end) => {
            let (changes, mut through) =
                state.history.read(next, published, |record| interest.wants(record));
            if changes.is_empty() && through < published {
                through = unchanged_through(state.index.range(from, end), through, published);
            }
            (changes, through)
        }
    };
    state.values.recall_all(&mut changes);
    let files = state.values.files();
    drop(state);
    // At the compacted revision itself, the previous version may not have been dropped yet.
    for change in changes.iter_mut().take_while(|c| c.record.mod_revision() <= compact_revision) {
        change.previous = None;
    }
    match interest.kinds.events_of(&changes, next, &files) {
        Ok(events) => Batched::Events { events: events.into(), through, published },
        Err(error) => Batched::Failed(error),
    }
}

/// The last revision before one of these keys changes after `seen`, or `seen` if they are too many.
/// So the watcher of a small, quiet range skips the history of other keys.
fn unchanged_through<'a>(
    mut keys: impl Iterator<Item = &'a KeyHistory>,
    seen: Revision,
    published: Revision,
) -> Revision {
    let next_change = |key: &'a KeyHistory| key.versions_from(Revision(seen.0 + 1)).next();
    let changes = keys.by_ref().take(KEYS_MAX).filter_map(next_change);
    let through =
        changes.map(|record| Revision(record.mod_revision().0 - 1)).fold(published, Revision::min);
    if keys.next().is_some() { seen } else { through }
}

/// The kept versions of a key are its changes, so the changes of other keys need not be read.
fn read_key(history: &KeyHistory, next: Revision, published: Revision) -> (Vec<Change>, Revision) {
    let mut batch = Batch::default();
    let mut last = Revision(next.0 - 1);
    for record in history.versions_from(next) {
        let revision = record.mod_revision();
        if revision > published {
            break;
        }
        if revision != last && batch.is_full() {
            return (batch.changes, last);
        }
        last = revision;
        let created = record.create_revision() == revision;
        let before = Revision(revision.0 - 1);
        let previous = history.at(before).filter(|_| !created).cloned();
        batch.push(Change { record: record.clone(), previous });
    }
    (batch.changes, published.max(last))
}
