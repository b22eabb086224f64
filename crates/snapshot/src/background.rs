//! Threads with a low priority.
//!
//! A snapshot uses idle CPUs and leaves busy ones to requests. Only threads that hold no lock
//! may have a low priority: others that wait for the lock would be slowed down too.

use std::thread::Builder;

/// Leaves some tens of MB/s for snapshots on a busy machine, so that they still finish.
#[cfg(target_os = "linux")]
const NICENESS: i32 = 15;

/// A thread with this name. It calls [`lower_priority`] first if its work can wait.
pub(crate) fn named(name: &str) -> Builder {
    Builder::new().name(name.into())
}

/// Lowers the priority of the calling thread. Only Linux has a priority per thread.
pub(crate) fn lower_priority() {
    // The system may forbid it. The thread then keeps its priority.
    #[cfg(target_os = "linux")]
    let _ = rustix::process::setpriority_process(None, NICENESS);
}
