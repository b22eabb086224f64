//! Engines that replicate over loopback, through a proxy that can break connections.

#[path = "../../../tls/tests/it/ca.rs"]
#[allow(dead_code, reason = "it is for the tests of TLS")]
mod ca;
mod held;
mod joining;
mod link;
mod member;
mod promotion;
mod strangers;
mod streaming;
mod takeover;
mod tls;
