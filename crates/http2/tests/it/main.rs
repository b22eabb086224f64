//! The server through its socket: with raw frames, and with h2 as an independent client.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "a panic fails the test")]

mod budget;
mod client;
mod flow_control;
mod fuzz;
mod heap;
mod interop;
mod lifecycle;
mod served;
mod violations;
