//! A gRPC client on h2, for a remote etcd, container runtimes and CSI drivers. Messages are bytes.
//!
//! A [`Channel`] is one HTTP/2 connection. It never reconnects and never retries a call: its owner
//! decides about that, with [`Channel::is_ready`] and [`Status::maybe_sent`]. Dropping a [`Call`]
//! cancels it, and the connection closes when its channel and all calls are dropped.
//!
//! The protocol: <https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md>. Its tests are
//! those of the remote store, with real servers (`tests/integration/store_remote`).

mod call;
mod channel;
mod connect;
mod keep_alive;
mod repeat;
mod socket;
mod status;

pub use call::{Call, Metadata, Request, RequestStream, with_timeout};
pub use channel::Channel;
pub use connect::ConnectOptions;
pub use decube_tls as tls;
pub use keep_alive::KeepAlive;
pub use status::Status;
