//! Options of a member.

use std::net::SocketAddr;
use std::time::Duration;

/// The gossip settings. The defaults are memberlist's for a LAN.
#[derive(Clone)]
pub struct Options {
    /// The UDP and TCP port. Port 0 selects a free one.
    pub listen: SocketAddr,
    /// `host:port` by which other members reach this one. Port 0 stands for the selected one.
    pub advertise: String,
    /// The name of the cluster. Frames of other clusters are rejected.
    pub label: String,
    /// The wall time in milliseconds. A later process of the same member needs a greater one.
    pub generation: u64,
    pub timing: Timing,
}

/// The timing of failure detection.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// Each member probes another one at this interval.
    pub probe_interval: Duration,
    /// A probe without a response is repeated over TCP and through other members after this time.
    pub probe_timeout: Duration,
    /// Time for a suspected member to object before it is declared dead.
    pub suspicion: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            probe_interval: Duration::from_secs(1),
            probe_timeout: Duration::from_millis(500),
            suspicion: Duration::from_secs(4),
        }
    }
}
