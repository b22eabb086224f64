//! The public interface of a running store.

mod member;
mod running;
mod users;
mod waiting;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::{self, JoinHandle};

use self::running::EngineGuard;
use self::waiting::BlockingMailbox;
use crate::chunks::RangeChunks;
use crate::dump::{Dump, DumpByRevision};
use crate::entry::DumpHead;
use crate::error::{Error, InstallError, OpenError};
use crate::follow::Follower;
use crate::format::StoreIds;
use crate::hash_kv::hash_kv;
use crate::log::{FollowError, Installation, Journal, Log, Recovered};
use crate::mailbox::{Completion, Mailbox};
use crate::meters::Meters;
use crate::options::Options;
use crate::state::{Loader, State};
use crate::store::Core;
use crate::txn::{check_range, check_txn};
use crate::types::{
    Command, HashKv, Held, KeyRange, LeaseId, LeaseStatus, Outcome, RangeRequest, RangeResult,
    Revision, Status, TxnRequest, TxnResult,
};
use crate::values::{References, Values};
use crate::watch::{Notify, WatchStream};
use crate::writer::{Queued, Work, Writer};

/// A running store. Clones are cheap; dropping the last one closes the store.
#[derive(Clone)]
pub struct Engine {
    running: Arc<EngineGuard>,
}

impl Engine {
    /// Opens a store, recovers its log, and starts its threads.
    #[expect(clippy::needless_pass_by_value, reason = "the store keeps parts of them")]
    pub fn open(options: Options) -> Result<Self, OpenError> {
        let Loaded { state, log, references } = load(&options)?;
        let ids = log.as_ref().map_or_else(StoreIds::random, Log::ids);
        let term = log.as_ref().map_or(1, Log::term);
        let member_role = log.as_ref().map_or_default(|log| log.member_role().clone());
        let maintenance = log.as_ref().map(Log::maintenance);
        let journal = log.as_ref().map(Log::journal);
        let recovered = log.as_ref().map_or_default(|log| log.recovered().clone());
        let core = Arc::new(Core::new(state, ids, term, &options));
        core.set_role(&member_role);
        let writer = Writer::new(Arc::clone(&core), log, &options);
        let running = EngineGuard::new(Arc::clone(&core), recovered, journal, &options);
        running.start_writer(writer)?;
        running.start("decube-leases", |core| core.expiry.run(core))?;
        running.start("decube-compact", |core| core.compactor.run(core))?;
        running.start("decube-watch", |core| core.hub.run(core))?;
        if let Some(maintenance) = maintenance {
            running.start("decube-storage", move |core| {
                core.checkpointer.run(core, &maintenance, references);
            })?;
        }
        // A checkpoint may be due because of the last one.
        core.queue.nudge();
        let engine = Self { running: Arc::new(running) };
        let promoted = engine.finish_promotion();
        promoted.map_err(|source| OpenError::Promotion { source: Box::new(source) })?;
        if !options.leases_wait {
            engine.start_leases();
        }
        Ok(engine)
    }

    /// Starts the time of all leases: clients can renew them from now on. Needed after opening a
    /// store with [`Options::leases_wait`]. Calling it twice is fine.
    pub fn start_leases(&self) {
        self.core().lease_clock.start();
        self.core().expiry.recheck();
    }

    /// Queues a command. The mailbox receives the response under `ticket` when the result is
    /// durable. Invalid requests ([`Error::KeyEmpty`], [`Error::DuplicateKey`], ..) are rejected
    /// immediately, and so is any command while the queue is full ([`Error::TooManyRequests`]).
    pub fn submit(
        &self,
        command: Command,
        mailbox: &Arc<dyn Mailbox>,
        ticket: u64,
    ) -> Result<(), Error> {
        self.submit_for(None, command, mailbox, ticket)
    }

    /// Submits commands with their tickets, so that an idle writer commits them as one group.
    /// The mailbox also receives the rejections, in the caller's thread.
    pub fn submit_all(&self, commands: Vec<(u64, Command)>, mailbox: &Arc<dyn Mailbox>) {
        let mut rejections = Vec::new();
        self.core().queue.batch(|| {
            for (ticket, command) in commands {
                if let Err(error) = self.submit(command, mailbox, ticket) {
                    rejections.push(Completion { ticket, result: Err(error) });
                }
            }
        });
        if !rejections.is_empty() {
            mailbox.deliver(rejections);
        }
    }

    /// Submits a command and waits for the response.
    pub fn execute(&self, command: Command) -> Result<Outcome, Error> {
        if let Command::Txn(txn) = &command
            && txn.is_read_only()
        {
            return self.read_txn(txn).map(Outcome::Txn);
        }
        BlockingMailbox::wait_for(|mailbox| self.submit(command, mailbox, 0))
    }

    /// Delivers a response under `ticket` when all versions that a compaction through this revision
    /// made unreachable are dropped from memory. That is after the compaction itself was
    /// acknowledged.
    pub fn notify_when_dropped(
        &self,
        through: Revision,
        mailbox: &Arc<dyn Mailbox>,
        ticket: u64,
    ) -> Result<(), Error> {
        self.core().compactor.notify_when_dropped(through, (Arc::clone(mailbox), ticket))
    }

    /// Queues internal work and waits for the response.
    pub(crate) fn ask(&self, work: Work) -> Result<Outcome, Error> {
        BlockingMailbox::wait_for(|mailbox| {
            let reply = Some((Arc::clone(mailbox), 0));
            self.core().queue.put(Queued { work, reply })
        })
    }

    /// Creates the file for a dump that will be installed; `None` for a store without a log.
    pub(crate) fn begin_install(
        &self,
        head: &DumpHead,
    ) -> Result<Option<Installation>, InstallError> {
        let Some(journal) = &self.running.journal else { return Ok(None) };
        let file = journal.begin_install(head).ok_or(Error::Closed)?;
        Ok(Some(file?))
    }

    /// Drops a replaced state in a thread of its own, because that can take long. Only the next
    /// replacement and closing the store wait for it.
    pub(crate) fn release(&self, state: State) {
        let mut dropping = self.running.dropping.lock();
        drop(dropping.take().map(JoinHandle::join));
        let thread = thread::Builder::new().name("decube-drop".into()).spawn(move || drop(state));
        *dropping = thread.ok();
    }

    pub(crate) fn journal(&self) -> Option<&Journal> {
        self.running.journal.as_ref()
    }

    pub(crate) fn has_log(&self) -> bool {
        self.journal().is_some()
    }

    pub(crate) fn core(&self) -> &Arc<Core> {
        &self.running.core
    }

    /// Reads at one revision. Waits only for values that are not in memory, and never returns data
    /// that is not durable.
    pub fn range(&self, request: &RangeRequest) -> Result<RangeResult, Error> {
        self.running.core.check_open()?;
        self.running.core.range(request)
    }

    /// Like [`Engine::range`], for the server's own checks, which etcd's metrics do not count.
    pub fn internal_range(&self, request: &RangeRequest) -> Result<RangeResult, Error> {
        self.running.core.check_open()?;
        check_range(request)?;
        self.running.core.uncounted_range(request)
    }

    /// Opens a range that is read in chunks, in key order and at one revision; zero or less means
    /// the latest. If a compaction removes the rest, the next chunk fails with
    /// [`Error::Compacted`].
    pub fn range_chunks(&self, range: KeyRange, revision: Revision) -> Result<RangeChunks, Error> {
        self.running.core.check_open()?;
        RangeChunks::open(&self.running.core, range, revision)
    }

    /// Runs a transaction that [`TxnRequest::is_read_only`] on the caller's thread, like
    /// [`Engine::range`].
    pub fn read_txn(&self, txn: &TxnRequest) -> Result<TxnResult, Error> {
        self.running.core.check_open()?;
        check_txn(txn, self.running.txn_operations_max)?;
        self.running.core.read_txn(txn)
    }

    /// Fails if the store accepts no writes, for example after [`Error::Latched`]. Reads may still
    /// work.
    pub fn check_writes(&self) -> Result<(), Error> {
        self.running.core.queue.check_open()
    }

    /// The latest durable revision.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.running.core.revision()
    }

    /// The store's revision, sizes and counters.
    #[must_use]
    pub fn status(&self) -> Status {
        self.running.core.status()
    }

    /// Counters and timings since the store was opened.
    #[must_use]
    pub fn meters(&self) -> &Meters {
        &self.running.core.meters
    }

    /// The resources that open watch streams and dumps currently hold.
    #[must_use]
    pub fn held(&self) -> Held {
        let core = &self.running.core;
        let (watch_streams, events_waiting) = core.hub.waiting();
        let installing = core.meters.installing.load(Ordering::Relaxed);
        Held { watch_streams, events_waiting, dumps: core.pins.len(), installing }
    }

    /// The ids of the store. A standby takes over the cluster id of its primary when it is seeded.
    #[must_use]
    pub fn ids(&self) -> StoreIds {
        self.running.core.ids()
    }

    /// A checksum over the kept history up to `revision` (zero: the current one).
    pub fn hash_kv(&self, revision: Revision) -> Result<HashKv, Error> {
        self.running.core.check_open()?;
        hash_kv(&self.running.core, revision)
    }

    /// The state of a lease, with its keys on request; [`Error::LeaseNotFound`] if it does not
    /// exist.
    pub fn lease_status(&self, id: LeaseId, with_keys: bool) -> Result<LeaseStatus, Error> {
        self.running.core.check_open()?;
        self.running.core.lease_status(id, with_keys)
    }

    /// The first key of the lease that begins with `prefix` and satisfies `predicate`.
    #[must_use]
    pub fn find_lease_key(
        &self,
        id: LeaseId,
        prefix: &[u8],
        predicate: impl Fn(&[u8]) -> bool,
    ) -> Option<Vec<u8>> {
        self.running.core.find_lease_key(id, prefix, predicate)
    }

    /// All live leases, by id.
    #[must_use]
    pub fn leases(&self) -> Vec<LeaseId> {
        self.running.core.leases()
    }

    /// All live leases, the next to expire first.
    #[must_use]
    pub fn leases_by_expiry(&self) -> Vec<LeaseId> {
        self.running.core.leases_by_expiry()
    }

    /// Opens a stream of watchers. `notify` is called when the stream has items.
    pub fn watch_stream(&self, notify: Arc<dyn Notify>) -> Result<WatchStream, Error> {
        self.running.core.check_open()?;
        let limits = self.running.watch_limits;
        WatchStream::open(&self.running.core, notify, limits)
    }

    /// Follows the log from a sequence number, which may be the next one. `notify` is called when
    /// there are new frames, and when the store closes. A follower never delays the writer. If it
    /// is too slow, its frames may be removed ([`FollowError::TooOld`]).
    pub fn follow(&self, from: u64, notify: Arc<dyn Notify>) -> Result<Follower, FollowError> {
        self.running.core.check_open().map_err(|_closed| FollowError::Closed)?;
        let journal = self.running.journal.as_ref().ok_or(FollowError::NoLog)?;
        Ok(Follower::new(journal.follow(from)?, notify, &self.running.core))
    }

    /// Opens a dump of the published state: the bytes of a checkpoint file, read piece by piece
    /// while writes continue. With `history` it holds all versions that [`Engine::hash_kv`] covers,
    /// otherwise only live ones, as after a compaction at its revision. While it is open,
    /// compactions are accepted but drop nothing. If it is not read for a minute, it no longer
    /// blocks them and fails.
    pub fn dump(&self, history: bool) -> Result<Dump, Error> {
        self.running.core.check_open()?;
        Dump::open(&self.running.core, history)
    }

    /// Opens a dump with history whose versions are in the order of their writes. Reads all keys
    /// first, so call it on a thread that may take a while.
    pub fn dump_by_revision(&self) -> Result<DumpByRevision, Error> {
        DumpByRevision::open(&self.running.core)
    }

    /// The result of recovery; all zero for a memory store.
    #[must_use]
    pub fn recovered(&self) -> &Recovered {
        &self.running.recovered
    }

    /// Stops accepting commands, makes queued ones durable and responds to them, ends the watches
    /// and releases the lock file. Later calls fail with [`Error::Closed`]. It is safe to call it
    /// twice.
    pub fn close(&self) {
        self.running.close();
    }
}

/// A recovered store.
struct Loaded {
    state: State,
    log: Option<Log>,
    references: References,
}

/// Loads the state and opens the log that continues it.
fn load(options: &Options) -> Result<Loaded, OpenError> {
    let mut loader = Loader::new(Values::new(options));
    let Some(location) = options.storage.location() else {
        return Ok(Loaded {
            state: loader.finish()?,
            log: None,
            references: References::default(),
        });
    };
    let log = Log::open(options, location, &mut loader);
    if let Some(failure) = loader.take_failure() {
        return Err(failure.into());
    }
    let log = log?;
    let mut references = References::default();
    references.insert(log.recovered().checkpoint_sequence, loader.take_usage());
    Ok(Loaded { state: loader.finish()?, log: Some(log), references })
}
