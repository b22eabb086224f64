//! Gossip between the managers of an etcd cluster: liveness and member metadata.
//!
//! [`Gossip`] is a member. `foca` decides who is alive, over UDP. Metadata travels over TCP, on the
//! same port number. `docs/internals/gossip.md` has the wire format and what the encryption covers.
//!
//! # Structure
//! `protocol.rs` and `exchange.rs` are a state machine without sockets and clocks, which the tests run in
//! a simulated network. `node.rs` connects it with sockets, on one thread. `frames.rs` encrypts. No lock is
//! held while the thread waits.

mod batch;
mod codec;
mod connection;
mod contacts;
mod effects;
mod exchange;
mod fields;
mod frames;
mod gossip;
#[cfg(test)]
mod hostile;
mod identity;
mod names;
mod node;
mod options;
mod peers;
mod protocol;
mod rejections;
mod rejoin;
#[cfg(test)]
mod simulation;
mod window;

pub use batch::{MEMBERS_MAX, METADATA_BYTES_MAX};
pub use frames::{KEY_BYTES, KEYS_MAX};
pub use gossip::{Gossip, GossipError, PeerView, Statistics};
pub use options::{Options, Timing};
pub use peers::PeerState;
pub use rejections::Rejection;
