//! The core: everything that the engine's threads and its callers share.

mod gate;
mod reads;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU8, AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock};

use crate::checkpointer::Checkpointer;
use crate::clock::Clock;
use crate::compactor::Compactor;
use crate::dump::Pins;
use crate::entry::DumpHead;
use crate::error::Error;
use crate::follow::Followers;
use crate::format::StoreIds;
use crate::hash_kv::CompactionHashes;
use crate::lease::{Expiry, LeaseClock};
use crate::meters::Meters;
use crate::options::Options;
use crate::role::MemberRole;
use crate::state::State;
use crate::types::Revision;
use crate::values::Unwritten;
use crate::watch::Hub;
use crate::writer::Queue;

/// Lock order: `promoting`, `changing`, `pin`, the lock of a watch stream, the hub's lock, `state`.
/// No other lock is taken while the lock of the queue, the expiry or the compactor is held.
pub(crate) struct Core {
    pub(crate) state: RwLock<State>,
    /// Locked for reading during a read of one revision in several slices, so that nothing it needs
    /// is dropped. Locked for writing by each slice of a compaction, and while the state is
    /// replaced.
    pub(crate) pin: RwLock<()>,
    /// The published revision, readable without a lock.
    revision: AtomicI64,
    /// Whether authentication is enabled in the published state, readable without a lock.
    pub(crate) auth_is_enabled: AtomicBool,
    closed: AtomicBool,
    pub(crate) queue: Queue,
    /// Open dumps. History that they have yet to read is kept.
    pub(crate) pins: Arc<Pins>,
    pub(crate) expiry: Expiry,
    pub(crate) compactor: Compactor,
    pub(crate) checkpointer: Checkpointer,
    pub(crate) hashes: CompactionHashes,
    pub(crate) hub: Hub,
    pub(crate) followers: Followers,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) lease_clock: LeaseClock,
    pub(crate) counters: Counters,
    pub(crate) meters: Meters,
    /// Changes when the dump of another store is installed.
    ids: Mutex<StoreIds>,
    /// Held while the role is read and changed, until the change is durable, so that no concurrent
    /// change is overwritten. Also held while a dump replaces the state.
    pub(crate) changing: Mutex<()>,
    /// Held while the dump of a promotion is written.
    pub(crate) promoting: Mutex<()>,
    /// The durable role.
    member_role: Mutex<MemberRole>,
    gate: AtomicU8,
    /// The term of the last published entry.
    term: AtomicU64,
    quota_bytes: Option<u64>,
}

/// Counters since the store was opened.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) commits: AtomicU64,
    pub(crate) commands: AtomicU64,
    pub(crate) log_bytes: AtomicU64,
}

impl Core {
    pub(crate) fn new(state: State, ids: StoreIds, term: u64, options: &Options) -> Self {
        Self {
            revision: AtomicI64::new(state.published.revision.0),
            auth_is_enabled: AtomicBool::new(state.auth.published().is_enabled()),
            closed: AtomicBool::new(false),
            state: RwLock::new(state),
            pin: RwLock::new(()),
            queue: Queue::new(options.queue_length_max, options.queue_bytes_max),
            pins: Arc::default(),
            expiry: Expiry::default(),
            compactor: Compactor::default(),
            checkpointer: Checkpointer::default(),
            hashes: CompactionHashes::default(),
            hub: Hub::default(),
            followers: Followers::default(),
            clock: Arc::clone(&options.clock),
            lease_clock: LeaseClock::new(Arc::clone(&options.clock)),
            counters: Counters::default(),
            meters: Meters::new(term),
            ids: Mutex::new(ids),
            changing: Mutex::default(),
            promoting: Mutex::default(),
            member_role: Mutex::default(),
            gate: AtomicU8::new(0),
            term: AtomicU64::new(term),
            quota_bytes: options.quota_bytes,
        }
    }

    pub(crate) fn revision(&self) -> Revision {
        Revision(self.revision.load(Ordering::SeqCst))
    }

    pub(crate) fn ids(&self) -> StoreIds {
        *self.ids.lock()
    }

    pub(crate) fn term(&self) -> u64 {
        self.term.load(Ordering::SeqCst)
    }

    /// Fails if the store is closed. A latched store still serves reads.
    pub(crate) fn check_open(&self) -> Result<(), Error> {
        if self.closed.load(Ordering::Relaxed) { Err(Error::Closed) } else { Ok(()) }
    }

    /// Stops accepting commands and reads.
    pub(crate) fn reject_all(&self) {
        self.closed.store(true, Ordering::Relaxed);
        self.queue.reject(Error::Closed);
    }

    /// Writes values to their files, before the changes with them are published.
    pub(crate) fn write_values(&self, unwritten: Unwritten) -> Result<(), Error> {
        let start = unwritten.start();
        match unwritten.write() {
            Ok(created) if created.is_empty() => {}
            Ok(created) => self.state.write().values.add(created),
            Err(failure) if failure.is_disk_full() => {
                self.state.write().change(|state| state.keep_in_memory(start));
                self.checkpointer.note_failure(failure.reason());
            }
            Err(failure) => return Err(Error::Latched { reason: failure.reason() }),
        }
        Ok(())
    }

    /// Makes everything applied visible. It must be durable. Returns the previous compaction.
    pub(crate) fn publish(&self, term: Option<u64>) -> Revision {
        let mut state = self.state.write();
        if let Some(term) = term {
            self.meters.see_term(term);
            self.term.store(term, Ordering::SeqCst);
        }
        let compacted = state.published.compact_revision;
        state.change(State::publish);
        state.values.trim();
        self.publish_auth(&state);
        self.revision.store(state.published.revision.0, Ordering::SeqCst);
        compacted
    }

    /// Writes only a change, because all readers share the flag.
    fn publish_auth(&self, state: &State) {
        let enabled = state.auth.published().is_enabled();
        if self.auth_is_enabled.load(Ordering::Relaxed) != enabled {
            self.auth_is_enabled.store(enabled, Ordering::SeqCst);
        }
    }

    /// Replaces the state and returns the old one. Everything applied must be published and
    /// durable.
    pub(crate) fn replace(&self, mut state: State, head: &DumpHead, ids: StoreIds) -> State {
        state.renumber(head);
        // Waits for reads that span several slices.
        let _pin = self.pin.write();
        self.compactor.forget();
        self.checkpointer.forget();
        self.hashes.forget();
        self.hub.replace(self, head.compact_revision, || {
            let mut current = self.state.write();
            state.generation = current.generation + 1;
            self.meters.see_term(head.term);
            self.term.store(head.term, Ordering::SeqCst);
            self.revision.store(head.revision.0, Ordering::SeqCst);
            self.publish_auth(&state);
            *self.ids.lock() = ids;
            std::mem::replace(&mut *current, state)
        })
    }
}
