//! Real handshakes over loopback, with certificates made on the spot.

mod ca;
mod handshakes;
mod reloads;
