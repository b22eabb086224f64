//! The server side of HTTP/2 (RFC 9113), for all ports.
//!
//! One task serves a connection with all its streams. In each turn it reads the frames that have
//! arrived, polls the [`Responder`]s that were woken, and sends their frames with one write. So a
//! request needs no task and no queue, and an idle connection has no buffer.
//!
//! ```text
//! socket -> reader -> connection -> streams -> stream -> output -> socket
//!                         |                      ^ |
//!                       accept(Request<Incoming>) -> Responder
//! ```
//!
//! [`Limits`] bound what one connection can make the server hold, and a [`Budget`] the sum of a port.
//! A turn reads only so many bytes and runs responders only so long, so floods need no limits of
//! their own. There are no priorities, no push and no extended CONNECT. Trailers of requests are
//! discarded.

#![forbid(unsafe_code)]

mod budget;
mod connection;
mod frame;
mod head;
mod hpack;
mod incoming;
mod limits;
mod output;
mod pings;
mod reader;
mod send_buffer;
mod shutdown;
mod signals;
mod stream;
mod streams;
mod timer;

pub use budget::{Account, Budget, BudgetLimits, Charge, OverBudget, Usage};
pub use connection::Server;
pub use head::{expects_continue, head_bytes, percent_encode_target};
pub use incoming::{Incoming, StreamReset};
pub use limits::{KeepAlive, Limits};
pub use pings::BDP_PING;
pub use send_buffer::SendBuffer;
pub use stream::{Head, Part, Responder};
pub use timer::Timer;
