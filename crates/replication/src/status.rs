//! A snapshot of the replication state, as this member knows it.

use std::time::Duration;

use decube_engine::Role;

/// This member and its peers.
#[derive(Clone, Debug, PartialEq)]
pub struct ReplicationStatus {
    /// The role of this member.
    pub role: Role,
    /// The current term.
    pub term: u64,
    /// The member that began the term; 0 for the first term.
    pub raised_by: u64,
    /// The last frame of its log.
    pub sequence: u64,
    /// The revision of its store.
    pub revision: i64,
    /// The primary that it copies.
    pub primary: Option<PeerStatus>,
    /// The configured peers and those that dialed.
    pub peers: Vec<PeerStatus>,
    /// The time since a standby last had everything; 0 for a primary.
    pub lag_seconds: f64,
    /// Why a standby does not hold its cluster's data; `None` if it does, and for a primary.
    pub missing: Option<String>,
    /// The wall time of the state that a standby has a copy of; `None` if that is not known.
    pub copied_at: Option<Duration>,
    /// Why this member and another primary reject each other, until an operator decides.
    pub conflict: Option<String>,
}

/// Another member. Unknown values are empty or zero.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PeerStatus {
    /// Its peer port.
    pub address: String,
    /// Its id.
    pub member_id: u64,
    /// Its name.
    pub name: String,
    /// Its role.
    pub role: Role,
    /// Whether it has a session.
    pub connected: bool,
    /// The time of its last message, in seconds since the Unix epoch.
    pub last_heartbeat_s: u64,
    /// Its term.
    pub term: u64,
    /// The last frame of its log.
    pub sequence: u64,
    /// The revision of its store.
    pub revision: i64,
    /// The age of the oldest frame that it lacks, if it copies this member.
    pub lag_seconds: f64,
    /// Its REST API.
    pub rest_address: String,
    /// Its gRPC API.
    pub grpc_address: String,
    /// Its etcd API.
    pub etcd_address: String,
    /// Consecutive failed attempts to dial it.
    pub failures: u32,
    /// Why the last attempt failed or the last session ended.
    pub error: String,
}
