//! Returns freed memory to the system in a separate thread.
//!
//! The allocator does this a few seconds after pages became free, in the next thread that needs new ones.
//! After a compaction that is usually the writer, which would then block for 16 to 24 ms with the state
//! locked. This thread does it earlier.

use std::convert::Infallible;
use std::io;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use parking_lot::Mutex;
use pyo3::pyfunction;

/// Well below the allocator's delay. Memory that was freed just before is returned too, and costs a page
/// fault for each 4 KiB when it is needed again.
const INTERVAL: Duration = Duration::from_millis(500);

pub(crate) struct Purger {
    /// Never sends. Dropping it ends the thread.
    running: Mutex<Option<Sender<Infallible>>>,
    thread: Option<JoinHandle<()>>,
}

impl Purger {
    /// It keeps the normal priority: in the kernel it may hold locks that other threads need.
    pub(crate) fn start() -> io::Result<Self> {
        let (running, stopped) = channel();
        let thread = Builder::new().name("decube-memory".into()).spawn(move || run(&stopped))?;
        Ok(Self { running: Mutex::new(Some(running)), thread: Some(thread) })
    }

    pub(crate) fn stop(&self) {
        drop(self.running.lock().take());
    }
}

impl Drop for Purger {
    fn drop(&mut self) {
        self.stop();
        // The thread cannot panic.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

fn run(stopped: &Receiver<Infallible>) {
    while let Err(RecvTimeoutError::Timeout) = stopped.recv_timeout(INTERVAL) {
        purge_free_memory();
    }
}

/// Python calls it too, because only a server with an embedded store has a [`Purger`].
#[pyfunction]
pub(crate) fn purge_free_memory() {
    mimalloc::collect(true);
}
