//! The threads of a running store, and the order in which they end.

use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use parking_lot::Mutex;

use crate::error::OpenError;
use crate::log::{Journal, Recovered};
use crate::options::Options;
use crate::store::Core;
use crate::watch::Limits;
use crate::writer::Writer;

/// How long closing waits for the final checkpoint, which only makes the next start faster.
const LAST_CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(10);

/// Closes the store when the last handle is dropped. The threads hold the core, not this.
pub(super) struct EngineGuard {
    pub(super) core: Arc<Core>,
    pub(super) recovered: Recovered,
    /// `None` for a memory store.
    pub(super) journal: Option<Journal>,
    pub(super) txn_operations_max: usize,
    pub(super) watch_limits: Limits,
    threads: Mutex<Threads>,
    /// The thread that drops the state before the last replacement.
    pub(super) dropping: Mutex<Option<JoinHandle<()>>>,
}

/// The threads to join when the store closes.
#[derive(Default)]
struct Threads {
    writer: Option<JoinHandle<()>>,
    others: Vec<JoinHandle<()>>,
}

impl EngineGuard {
    pub(super) fn new(
        core: Arc<Core>,
        recovered: Recovered,
        journal: Option<Journal>,
        options: &Options,
    ) -> Self {
        let of_clock = Arc::downgrade(&core);
        core.clock.on_move(Box::new(move || {
            if let Some(core) = of_clock.upgrade() {
                core.expiry.recheck();
                core.pins.recheck();
            }
        }));
        let watch_limits = Limits {
            watchers_max: options.watchers_per_stream_max,
            queue_bytes_max: options.watch_queue_bytes_max,
        };
        let txn_operations_max = options.txn_operations_max;
        let (threads, dropping) = Default::default();
        Self { core, recovered, journal, txn_operations_max, watch_limits, threads, dropping }
    }

    pub(super) fn start_writer(&self, writer: Writer) -> Result<(), OpenError> {
        let thread = spawn("decube-writer", move || writer.run())?;
        self.threads.lock().writer = Some(thread);
        Ok(())
    }

    pub(super) fn start(
        &self,
        name: &'static str,
        body: impl FnOnce(&Core) + Send + 'static,
    ) -> Result<(), OpenError> {
        let core = Arc::clone(&self.core);
        let thread = spawn(name, move || body(&core))?;
        self.threads.lock().others.push(thread);
        Ok(())
    }

    /// The writer ends first, so that its last revisions still reach the watchers.
    pub(super) fn close(&self) {
        let mut threads = self.threads.lock();
        self.core.reject_all();
        if let Some(writer) = threads.writer.take() {
            join(writer);
        }
        self.core.hub.close(&self.core);
        self.core.followers.wake();
        self.core.expiry.close();
        self.core.checkpointer.close(LAST_CHECKPOINT_TIMEOUT);
        self.core.pins.close();
        self.core.compactor.close();
        for thread in threads.others.drain(..) {
            join(thread);
        }
        if let Some(dropping) = self.dropping.lock().take() {
            join(dropping);
        }
    }
}

fn spawn(
    name: &'static str,
    body: impl FnOnce() + Send + 'static,
) -> Result<JoinHandle<()>, OpenError> {
    let thread = thread::Builder::new().name(name.into()).spawn(body);
    thread.map_err(|source| OpenError::Thread { name, source })
}

/// A panic of a thread that changes the state or sends events was caught and has latched the store.
/// A panic of any other thread affects only that thread.
fn join(thread: JoinHandle<()>) {
    drop(thread.join());
}

impl Drop for EngineGuard {
    fn drop(&mut self) {
        self.close();
    }
}
