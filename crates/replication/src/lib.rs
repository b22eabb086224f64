//! Copies a primary's log to its standbys: server and client of `decube.v1.Replication`.
//!
//! This crate sends and receives the frames of the log, and tracks the roles and terms of all members.
//! The engine decides what a frame means and whether it fits. `docs/internals/design/0009` has the
//! decisions.
//!
//! # Structure
//! Every member listens, and dials every configured peer, so any two connected members learn each
//! other's terms. A session (`proto/decube/replication.proto`) begins with authentication and
//! introductions (`greeting.rs`). Then the server sends frames, a dump or only heartbeats (`feed.rs`),
//! and the client applies them (`standby.rs`, `reseed.rs`). A change of a role or term ends the sessions.
//! All of this runs on two threads. No lock of this crate is held during a call of the engine.

mod asking;
mod conflict;
mod connection;
mod dialer;
mod feed;
mod greeting;
mod node;
mod options;
mod peers;
mod presence;
mod rejections;
mod replication;
mod reseed;
mod server;
mod standby;
mod status;
mod takeover;
mod token;
mod wire;

pub use decube_tls as tls;
pub use options::{Addresses, ReplicationOptions};
pub use replication::{CopyError, PromoteError, Replication, StartError};
pub use status::{PeerStatus, ReplicationStatus};
