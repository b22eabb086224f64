//! Tests of the protocol with real clients and a real server over loopback; the store is in memory.

mod access;
#[path = "../../../tls/tests/it/ca.rs"]
mod ca;
mod deadlines;
mod drain;
mod elections;
mod gateway;
mod http;
mod kv;
mod lease;
mod limits;
mod locks;
mod maintenance;
mod metrics;
mod pings;
mod range_stream;
mod reflection;
mod secrets;
mod served;
mod standby;
mod tls;
mod txn;
mod users;
mod watch;
