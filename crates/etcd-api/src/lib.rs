//! etcd v3 over gRPC, and etcd's HTTP endpoints, on one port in front of a
//! [`decube_engine::Engine`], or of a store in a shared cluster (`front`).
//!
//! Translates and validates; the engine decides what a request does. Only this crate knows etcd's
//! error codes and texts, response headers and message encoding.
//!
//! A listener passes connections to workers in turn. A worker is one thread with a single-threaded
//! runtime that does everything for its connections: HTTP/2, decoding, reads (inline, because they
//! never wait) and encoding. Writes go to the engine's one writer. It delivers the responses of a
//! group commit to each worker's inbox (`inbox.rs`) at once: one wake-up per worker and commit
//! instead of one per request. Workers share only the engine.
//!
//! Unary and streaming calls use a small gRPC implementation of their own; reflection uses tonic.

mod access;
mod auth;
mod connection;
mod convert;
mod forward;
mod front;
mod gateway;
mod grpc;
mod http;
mod inbox;
mod members;
mod metrics;
mod options;
mod router;
mod server;
mod service;
mod status;
mod store;
pub mod wire;
mod worker;

pub use access::{OwnerToken, Revocations};
pub use auth::{JwtError, JwtOptions, server_proof};
pub use decube_front_end as front_end;
pub use decube_tls as tls;
pub use forward::{FindPrimary, Primary};
pub use front::{ClusterOptions, FrontEndError, FrontEndServer};
pub use options::{GuardMode, ServeOptions};
pub use server::{EtcdServer, ServeError};

/// The etcd version whose behaviour is served; clients choose features by it.
pub const ETCD_VERSION: &str = "3.7.1";

/// The cluster version that goes with [`ETCD_VERSION`].
pub const ETCD_CLUSTER_VERSION: &str = "3.7.0";
