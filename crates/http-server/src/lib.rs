//! An HTTP server for an application that runs on another thread, such as an asyncio loop.
//!
//! One thread terminates TLS, HTTP/1.1 and HTTP/2, and enforces the [`Limits`], among them one
//! budget for all memory that clients can make it hold. The application
//! takes requests in batches of [`Event`]s, and responds through each request's [`Exchange`]. None
//! of its calls blocks, and the server's thread never runs its code.
//!
//! ```text
//! server -> connection -> http1, http2 -> transfer <-> exchange <-> the application
//!                                                  \-> mailbox  -/
//! ```

mod connection;
mod exchange;
mod half_close;
mod head;
mod holdings;
mod http1;
mod http2;
mod mailbox;
mod options;
mod rejection;
mod server;
mod socket;
mod target;
mod transfer;

pub use decube_http2::{BudgetLimits, Usage};
pub use exchange::Exchange;
pub use half_close::HalfClose;
pub use head::{Endpoints, Head, Peer};
pub use mailbox::{Event, Request};
pub use options::{GrpcLimits, Limits, Options};
pub use server::HttpServer;
