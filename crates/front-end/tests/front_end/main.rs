//! Servers on one engine: semantics, takeover and fencing.
#![allow(clippy::unwrap_used, clippy::indexing_slicing)]

mod reads;
mod support;
mod takeovers;
mod watchers;
