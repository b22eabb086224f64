//! The write-ahead log, and the checkpoints that limit its replay.
//!
//! This module owns every file of a durable store: lock, identity, segments and checkpoints. The
//! writer thread appends entries to a buffer and commits them with one write and one `fdatasync`.
//! Another thread writes checkpoints from a dump that the engine supplies item by item.
//! Housekeeping (preparing the next segment, removing expired ones) runs on the thread that calls
//! it. The log takes the time from the clock in its options, and does not interpret its entries.
//!
//! One commit is in flight at a time: the next one is written only after the previous one is
//! durable. Recovery relies on that. `docs/internals/store-format.md` has the argument and
//! describes every byte.
//!
//! After an IO error the log latches. Nothing is retried, because after a failed `fdatasync` the
//! operating system may hold pages that look clean but never reached the disk.

mod archive;
mod checkpoint;
mod checkpoint_due;
mod checkpoint_file;
mod create;
mod directories;
mod follow;
mod handles;
mod ids_file;
mod open_log;
mod recent;
mod recovery;
mod removal;
mod retention;
mod role_file;
mod segment;
mod shared;
mod side_file;
mod swap;
mod tail;
#[cfg(test)]
mod tests;
mod throttle;
mod window;

pub use self::archive::{read_log, read_side_file};
pub use self::checkpoint::CheckpointWriter;
pub use self::follow::{FollowError, FrameBatch, LogFollower};
pub use self::handles::{Journal, Maintenance};
pub use self::open_log::Log;
pub use self::recovery::Recovered;
pub use self::side_file::{LogDamage, SavedTail, SideFile};

pub(crate) use self::archive::{Archive, Written};
pub(crate) use self::create::NewStore;
pub(crate) use self::open_log::TERM_NONE;
pub(crate) use self::swap::{Installation, LogBefore, NotInstalled};
pub(crate) use self::throttle::Throttle;
pub(crate) use self::window::Window;
