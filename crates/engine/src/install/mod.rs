//! Replacing the state with a dump while the store runs.
//!
//! The bytes are decoded, verified and written to a separate file, and a new state is built from
//! them, while the old state serves reads and writes. Then the writer, between two groups,
//! writes the dump's final numbers, puts it in place on disk ([`crate::log`]), and swaps the
//! states. All watches end as compacted. Writes that arrive during the swap wait in the queue and
//! are evaluated against the new state.

mod installer;
mod numbers;
mod promotion;
mod sink;

pub use installer::Installer;

pub(crate) use numbers::{Purpose, plan_head};

use std::sync::mpsc::SyncSender;

use crate::entry::DumpHead;
use crate::error::InstallError;
use crate::log::Installation;
use crate::state::State;
use crate::types::Revision;

/// The purpose of an installation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InstallMode {
    /// Restores what was live in the dump, at a revision above all that the store ever returned;
    /// everything older counts as compacted. Every lease gets its full TTL.
    Restore,
    /// Makes a standby a copy of the dump's store: history, numbers and cluster.
    Reseed,
}

/// The position of the store after an installation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Installed {
    /// The store's revision.
    pub revision: Revision,
    /// The last sequence number. The log continues after it.
    pub sequence: u64,
    /// The term of the log.
    pub term: u64,
}

/// A complete, verified dump that the writer is to install.
pub(crate) struct Install {
    pub(crate) purpose: Purpose,
    pub(crate) head: DumpHead,
    /// The cluster id of the dump's store.
    pub(crate) cluster_id: u64,
    pub(crate) state: State,
    /// `None` for a memory store.
    pub(crate) file: Option<Installation>,
    pub(crate) reply: SyncSender<Result<Replaced, InstallError>>,
}

/// The writer's response. It includes the old state, so that another thread drops it.
pub(crate) struct Replaced {
    pub(crate) now: Installed,
    pub(crate) before: State,
}

impl std::fmt::Debug for Install {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { purpose, head, .. } = self;
        f.debug_struct("Install").field("purpose", purpose).field("head", head).finish()
    }
}
