//! The identity of a member: its address, and a generation that its later processes raise.

use std::sync::Arc;

use foca::Identity;

/// The longest address: a host name and a port.
pub(crate) const ADDRESS_BYTES_MAX: usize = 255;

/// One generation of a member. Of two with the same address, the greater one is current.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MemberId {
    /// The advertised address, `host:port`.
    pub(crate) address: Arc<str>,
    /// The wall time of its start in milliseconds, raised each time that it was declared dead.
    pub(crate) generation: u64,
}

impl Identity for MemberId {
    type Addr = Arc<str>;

    /// `rejoin.rs` does it, at a limited rate.
    fn renew(&self) -> Option<Self> {
        None
    }

    fn addr(&self) -> Arc<str> {
        Arc::clone(&self.address)
    }

    fn win_addr_conflict(&self, adversary: &Self) -> bool {
        self.generation > adversary.generation
    }
}
