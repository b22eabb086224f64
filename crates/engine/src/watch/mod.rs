//! Watches: ordered, resumable, with whole revisions together and bounded memory.
//!
//! A synced watcher receives its events from the hub's thread through its stream's outbox. A
//! watcher that is behind reads history on its owner's thread, when the owner takes items. A full
//! outbox makes a synced watcher fall behind; after reading all history it is synced again.

mod api;
mod catch_up;
mod events;
mod hub;
mod interest;
mod matcher;
mod outbox;
mod pass;
mod stream;
mod synced;

pub use api::{Event, Notify, WatchId, WatchItem, WatchRejection, WatchRequest};
pub use events::Events;
pub(crate) use hub::Hub;
pub(crate) use stream::Limits;
pub use stream::WatchStream;
