//! The store's engine: multi-version keys in memory, made durable by a write-ahead log.
//!
//! The engine is synchronous. It uses no async, no network, no Python and no clock of its own. One
//! writer thread evaluates commands in groups, logs each group with one `fdatasync`, then publishes
//! its revisions and responses. Readers share the state under a lock and see only published
//! revisions.
//!
//! Start with [`Engine`] and `types.rs`. `format` encodes the files, `log` writes and recovers
//! them, `state` holds the data, `writer` changes it, and `watch` sends events.

#![forbid(unsafe_code)]

mod auth;
mod broken;
mod checkpointer;
mod chunks;
mod clock;
mod compactor;
mod dump;
mod engine;
mod entry;
mod error;
mod follow;
mod format;
mod hash_kv;
mod import;
mod install;
mod lease;
pub mod log;
mod mailbox;
mod meters;
mod offline;
mod options;
mod record;
mod role;
mod state;
mod store;
mod thread_priority;
mod txn;
mod types;
mod values;
pub mod vfs;
mod watch;
mod wire;
mod writer;

pub use auth::{
    Access, Auth, AuthCaller, AuthChange, AuthError, AuthRequest, AuthSettings, Permission, ROOT,
    Role as AuthRole, User,
};
pub use chunks::{RangeChunk, RangeChunks};
pub use clock::{Clock, ManualClock, SystemClock};
pub use dump::{Dump, DumpByRevision};
pub use engine::Engine;
pub use entry::{DumpHead, DumpItem, Entry, Frame, Replay};
pub use error::{Error, InstallError, IoFailure, OpenError};
pub use follow::Follower;
pub use format::dump::{DumpDecoder, DumpEncoder, DumpError, DumpOrigin};
pub use format::{
    BadFrame, CopiedFrame, ENTRY_BYTES_MAX, FORMAT_VERSION, FrameReader, Stamp, StoreIds,
};
pub use import::Import;
pub use install::{InstallMode, Installed, Installer};
pub use log::{read_log, read_side_file};
pub use mailbox::{Completion, Mailbox};
pub use meters::{CommandKind, Counts, Histogram, Meters, Observed};
pub use offline::{Created, NewNumbers, OfflineError, OfflineRestore, Point, ReplayTo};
pub use options::{LogLocation, Options, Storage};
pub use record::{Record, Version};
pub use role::{MemberRole, Role, TermStart};
pub use txn::{check_range, check_txn, validate};
pub use types::*;
pub use watch::{
    Event, Events, Notify, WatchId, WatchItem, WatchRejection, WatchRequest, WatchStream,
};
