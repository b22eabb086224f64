//! Requests and items of watches. A [`super::WatchStream`] contains many watchers, like etcd's.

use std::sync::Arc;

use super::events::Events;
use crate::error::Error;
use crate::record::Record;
use crate::types::{KeyRange, Revision};

/// The id of a watcher within its stream; not negative.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WatchId(pub i64);

/// A request for a new watcher.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchRequest {
    /// The keys. An interval that cannot contain any is an error.
    pub range: KeyRange,
    /// The first revision to watch; 0 means the next one.
    pub start_revision: Revision,
    /// The requested watch id; `None` lets the stream choose one.
    pub id: Option<WatchId>,
    /// Include each key's previous version.
    pub prev_kv: bool,
    /// Omit puts.
    pub no_put: bool,
    /// Omit deletes.
    pub no_delete: bool,
}

/// Why a watcher was not created.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WatchRejection {
    /// The interval cannot contain any key.
    #[error("watcher range is empty")]
    EmptyRange,
    /// The stream already has a watcher with this id.
    #[error("duplicate watch ID provided on the WatchStream")]
    DuplicateId,
    /// A negative start revision.
    #[error("required revision has been compacted")]
    NegativeStart,
    /// The stream has reached its limit of watchers.
    #[error("too many watchers on one stream")]
    TooManyWatchers,
    /// The stream has ended.
    #[error("the store is closed")]
    Closed,
}

/// One change of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The new version, or the tombstone.
    pub record: Record,
    /// The previous version, if requested, present and not compacted.
    pub previous: Option<Record>,
}

/// An item of a stream. The items of each watcher are in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchItem {
    /// The events of whole revisions, oldest first. `revision` is the store's revision when they
    /// were collected.
    Events { id: WatchId, revision: Revision, events: Events },
    /// All events up to and including `revision` were returned. `id` is `None` in the response to a
    /// request about the whole stream.
    Progress { id: Option<WatchId>, revision: Revision },
    /// The watcher needs history that is compacted. It receives nothing more until it is cancelled.
    Compacted { id: WatchId, compact_revision: Revision },
    /// The store was closed. No item follows.
    Closed,
    /// Sending events failed and latched the store ([`Error::Latched`]). Earlier events may be
    /// missing, and no item follows.
    Latched { reason: Arc<str> },
}

impl WatchItem {
    /// The last item of a stream that ends for this reason.
    pub(crate) fn end(reason: &Error) -> Self {
        match reason {
            Error::Latched { reason } | Error::Unreadable { reason } => {
                Self::Latched { reason: Arc::clone(reason) }
            }
            _ => Self::Closed,
        }
    }

    /// Whether this is the last item.
    pub(crate) fn is_end(&self) -> bool {
        matches!(self, Self::Closed | Self::Latched { .. })
    }
}

/// A callback for when an empty stream has items again. The engine's threads call it: it must
/// return quickly, never block and never call the engine.
pub trait Notify: Send + Sync + 'static {
    /// The stream has items.
    fn notify(&self);
}
