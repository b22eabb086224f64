//! etcd v3's semantics on a shared key-value engine.
//!
//! Any number of servers open the same store. Each serves reads from the engine. One of them is the
//! leader (it holds the `Seat`): it orders all writes, ends leases, and serves watchers. The others
//! name it, so that their clients' requests can be forwarded. No server has data of its own.
//!
//! `keys` and `values` are the layout. `snapshot` reads it, `draft` changes it, `commands` and `txn`
//! evaluate requests on a draft. `reads` groups the reads of clients. `seat` chooses the writer,
//! `writer` writes, and `feed`, `history` and `watchers` pass on what it wrote.

#![forbid(unsafe_code)]

mod check;
mod commands;
mod compactor;
mod counts;
mod draft;
mod error;
mod feed;
mod history;
mod keys;
mod leases;
mod reads;
mod seat;
mod selection;
mod snapshot;
mod txn;
mod values;
mod watchers;
mod writer;

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use decube_engine::{
    Command, Compare, LeaseId, LeaseStatus, Operation, OperationResult, Outcome, RangeRequest,
    RangeResult, Revision, TxnRequest, TxnResult, check_range,
};
use decube_key_value::KeyValue;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::sleep;

pub use decube_key_value as key_value;
pub use error::Error;
pub use watchers::Watchers;

use self::commands::{Reply, Request};
use self::draft::Draft;
use self::keys::Keys;
use self::leases::LeaseChanges;
use self::reads::Reads;
use self::seat::Candidate;
use self::snapshot::Storage;
use self::txn::Stop;
use self::values::Seat;
use self::writer::{Queued, Term, Writer, stopped};

/// Requests that wait for the writer; more are rejected.
const QUEUE_MAX: usize = 50_000;

/// Delay before a failed start of a term is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The options of a front end.
#[derive(Clone, Debug)]
pub struct Options {
    /// Begins all keys in the engine, so that it can have other data too.
    pub prefix: Bytes,
    /// The leader's timeout: after this time without its heartbeat, another server takes over.
    pub seat_time: Duration,
    /// Maximum number of compares, of success operations and of failure operations.
    pub txn_operations_max: usize,
    /// Authenticates servers to each other. All use the first server's, which is stored.
    pub secret: Bytes,
    /// The revision of an unused store. If it is above 1, the earlier ones count as compacted.
    pub first_revision: Revision,
}

impl Default for Options {
    fn default() -> Self {
        let prefix = Bytes::from_static(b"decube/");
        Self {
            prefix,
            seat_time: Duration::from_secs(4),
            txn_operations_max: 128,
            secret: Bytes::new(),
            first_revision: Revision(1),
        }
    }
}

/// The server that writes.
#[derive(Clone)]
enum Holder {
    /// Not known yet.
    Unknown,
    /// The server with this seat.
    Other(Seat),
    /// This server.
    Own(Arc<Term>),
}

/// A server's access to the store.
pub struct FrontEnd {
    storage: Storage,
    reads: Reads,
    options: Options,
    cluster_id: u64,
    server_id: u64,
    secret: Bytes,
    holder: watch::Receiver<Holder>,
    changed: watch::Sender<Holder>,
}

/// The position of the store, as seen by one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The latest revision.
    pub revision: Revision,
    /// The last compaction; -1 for none.
    pub compact_revision: Revision,
    /// The number of leader changes.
    pub term: u64,
    /// Size of the latest versions of all keys.
    pub live_bytes: u64,
    /// The member whose alarm NOSPACE is raised.
    pub no_space: Option<u64>,
}

impl FrontEnd {
    /// Opens the store, and creates it if the engine has none with this prefix.
    pub async fn open(engine: Arc<dyn KeyValue>, options: Options) -> Result<Self, Error> {
        let keys = Keys::new(options.prefix.clone());
        let storage = Storage { engine, keys, counts: Arc::default() };
        let random = || RandomState::new().hash_one(0).max(1);
        seat::found(&storage, random(), &options).await?;
        seat::follow_epoch(&storage, random()).await?;
        let (snapshot, mut secret) = storage.snapshot_with(vec![storage.keys.secret()]).await?;
        let (changed, holder) = watch::channel(Holder::Unknown);
        Ok(Self {
            cluster_id: snapshot.head.cluster_id,
            server_id: random(),
            secret: secret.pop().flatten().map_or_else(Bytes::new, |secret| values::text(&secret)),
            reads: Reads::start(storage.clone()),
            storage,
            options,
            holder,
            changed,
        })
    }

    /// Campaigns for leadership. Other servers reach it at `address`. The task ends after `stop`
    /// became true, and then it resigns at once.
    pub fn campaign(
        self: &Arc<Self>,
        address: String,
        stop: watch::Receiver<bool>,
    ) -> JoinHandle<()> {
        let front = Arc::clone(self);
        tokio::spawn(async move { front.run(&address, stop).await })
    }

    async fn run(&self, address: &str, mut stop: watch::Receiver<bool>) {
        let mut candidate = Candidate {
            storage: self.storage.clone(),
            server_id: self.server_id,
            address: address.to_owned(),
            time: self.options.seat_time,
            is_new: true,
        };
        while !*stop.borrow() {
            let head = tokio::select! {
                head = candidate.take(|seat| self.note_other(seat, address)) => head,
                () = stopped(&mut stop) => return,
            };
            match Writer::begin(self.storage.clone(), &head).await {
                Ok(writer) => {
                    tracing::info!(term = head.term, "this server orders the writes");
                    self.write(writer, head.term, &candidate, stop.clone()).await;
                    tracing::info!(
                        term = head.term,
                        "this server does not order the writes any more"
                    );
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot begin to write");
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// Records that another server writes. `address` is that of this one.
    fn note_other(&self, seat: &Seat, address: &str) {
        self.changed.send_if_modified(|holder| {
            let is_known = matches!(holder, Holder::Other(known) if known.term == seat.term);
            if !is_known && seat.address == address && seat.server_id != self.server_id {
                tracing::error!(address, "another server has this address: give each its own");
            }
            *holder = Holder::Other(seat.clone());
            !is_known
        });
    }

    /// Serves one term.
    async fn write(
        &self,
        writer: Writer,
        term: u64,
        candidate: &Candidate,
        stop: watch::Receiver<bool>,
    ) {
        let (queue, queued) = mpsc::channel(QUEUE_MAX);
        let (done, compacted) = watch::channel(Revision(-1));
        let feed = Arc::clone(writer.feed());
        let compactor = compactor::run(self.storage.clone(), feed.published(), done);
        let compactor = tokio::spawn(compactor);
        let collector =
            compactor::collect_garbage(self.storage.clone(), self.options.prefix.clone());
        let collector = tokio::spawn(collector);
        self.changed.send_replace(Holder::Own(Arc::new(Term { term, queue, feed, compacted })));
        writer.run(queued, candidate, stop).await;
        self.changed.send_replace(Holder::Unknown);
        compactor.abort();
        collector.abort();
    }

    /// The address of the server that writes, if it is another one; an error if there is none.
    pub fn other_writer(&self) -> Result<Option<String>, Error> {
        match &*self.holder.borrow() {
            Holder::Own(_) => Ok(None),
            Holder::Other(seat) if !seat.address.is_empty() => Ok(Some(seat.address.clone())),
            Holder::Other(..) | Holder::Unknown => Err(Error::NotLeader),
        }
    }

    /// The id of the server that writes; 0 if there is none.
    #[must_use]
    pub fn writer_id(&self) -> u64 {
        match &*self.holder.borrow() {
            Holder::Own(_) => self.server_id,
            Holder::Other(seat) if !seat.address.is_empty() => seat.server_id,
            Holder::Other(_) | Holder::Unknown => 0,
        }
    }

    /// Waits until a server writes.
    pub async fn wait_for_writer(&self) {
        // It fails only after the store is closed.
        drop(self.holder.clone().wait_for(|holder| !matches!(holder, Holder::Unknown)).await);
    }

    /// A random number that identifies the store.
    #[must_use]
    pub fn cluster_id(&self) -> u64 {
        self.cluster_id
    }

    /// A random number that identifies this server until it ends.
    #[must_use]
    pub fn server_id(&self) -> u64 {
        self.server_id
    }

    /// The secret of the store's servers.
    #[must_use]
    pub fn secret(&self) -> &Bytes {
        &self.secret
    }

    /// The number of leader changes, as far as this server knows; 0: none yet.
    #[must_use]
    pub fn term(&self) -> u64 {
        match &*self.holder.borrow() {
            Holder::Own(own) => own.term,
            Holder::Other(seat) => seat.term,
            Holder::Unknown => 0,
        }
    }

    /// The current position, from the engine.
    pub async fn position(&self) -> Result<Position, Error> {
        let values::Head { revision, compact_revision, term, live_bytes, no_space, .. } =
            self.reads.snapshot_with(Vec::new()).await?.0.head;
        Ok(Position { revision, compact_revision, term, live_bytes, no_space })
    }

    /// Reads at one revision. The result contains all writes that were acknowledged before.
    pub async fn range(&self, request: &RangeRequest) -> Result<RangeResult, Error> {
        check_range(request)?;
        // A key that is read at the current revision needs no call of its own.
        let key = Some(&request.range).filter(|range| range.end.is_empty()).map(|range| &range.key);
        let stored = key.map(|key| self.storage.keys.latest(key));
        let (snapshot, found) = self.reads.snapshot_with(stored.into_iter().collect()).await?;
        match found.first() {
            Some(latest) if snapshot.is_current(request.revision) => {
                snapshot.range_of_latest(request, latest.as_ref())
            }
            _ => snapshot.range(request).await,
        }
    }

    /// Runs a transaction that [`TxnRequest::is_read_only`].
    pub async fn read_txn(&self, txn: &TxnRequest) -> Result<TxnResult, Error> {
        check::txn(txn, self.options.txn_operations_max)?;
        let no_leases = LeaseChanges::new(Arc::default());
        let (snapshot, _) = self.reads.snapshot_with(Vec::new()).await?;
        let mut draft = Draft::new(snapshot, no_leases);
        match draft.txn(txn).await {
            Ok(result) => Ok(result),
            Err(Stop::Failed(error)) => Err(error),
            // Only after writes.
            Err(Stop::Later) => Err(Error::NotLeader),
        }
    }

    /// Executes a command, if this server writes.
    pub async fn execute(&self, command: Command) -> Result<Outcome, Error> {
        check::command(&command, self.options.txn_operations_max)?;
        self.submit_command(command).await
    }

    /// Executes a write of keys if all `premises` hold when it is evaluated; `None`: one does not.
    /// They do not count toward the limit of operations.
    pub async fn execute_if(
        &self,
        premises: Vec<Compare>,
        command: Command,
    ) -> Result<Option<Outcome>, Error> {
        check::command(&command, self.options.txn_operations_max)?;
        let operation = match command {
            Command::Put(put) if !premises.is_empty() => Operation::Put(put),
            Command::DeleteRange(delete) if !premises.is_empty() => Operation::DeleteRange(delete),
            Command::Txn(txn) if !premises.is_empty() => Operation::Txn(txn),
            command => return self.submit_command(command).await.map(Some),
        };
        let txn =
            TxnRequest { compares: premises, success: vec![operation], ..TxnRequest::default() };
        let Outcome::Txn(TxnResult { revision, mut results, .. }) =
            self.submit_command(Command::Txn(txn)).await?
        else {
            return Err(Error::NotLeader);
        };
        Ok(match results.pop() {
            Some(OperationResult::Put(put)) => Some(Outcome::Put(put)),
            Some(OperationResult::DeleteRange(delete)) => Some(Outcome::DeleteRange(delete)),
            Some(OperationResult::Txn(txn)) => Some(Outcome::Txn(TxnResult { revision, ..txn })),
            _ => None,
        })
    }

    async fn submit_command(&self, command: Command) -> Result<Outcome, Error> {
        match self.submit(Request::Command(command)).await? {
            Reply::Outcome(outcome) => Ok(outcome),
            Reply::Lease(_) | Reply::Leases(_) => Err(Error::NotLeader),
        }
    }

    /// The state of a lease, if this server writes.
    pub async fn lease_status(&self, id: LeaseId, with_keys: bool) -> Result<LeaseStatus, Error> {
        match self.submit(Request::LeaseStatus { id, with_keys }).await? {
            Reply::Lease(status) => Ok(status),
            Reply::Outcome(_) | Reply::Leases(_) => Err(Error::NotLeader),
        }
    }

    /// All live leases, if this server writes.
    pub async fn leases(&self) -> Result<Vec<LeaseId>, Error> {
        match self.submit(Request::Leases).await? {
            Reply::Leases(leases) => Ok(leases),
            Reply::Outcome(_) | Reply::Lease(_) => Err(Error::NotLeader),
        }
    }

    /// Waits until the versions that a compaction made unreachable are removed.
    pub async fn wait_until_removed(&self, through: Revision) -> Result<(), Error> {
        let mut compacted = self.own()?.compacted.clone();
        let removed = compacted.wait_for(|done| *done >= through).await;
        removed.map(drop).map_err(|_ended| Error::NotLeader)
    }

    /// Opens the watchers of a client, if this server writes.
    pub fn watchers(&self) -> Result<Watchers, Error> {
        Ok(Watchers::new(self.storage.clone(), &self.own()?.feed))
    }

    fn own(&self) -> Result<Arc<Term>, Error> {
        match &*self.holder.borrow() {
            Holder::Own(term) => Ok(Arc::clone(term)),
            Holder::Unknown | Holder::Other(..) => Err(Error::NotLeader),
        }
    }

    async fn submit(&self, request: Request) -> Result<Reply, Error> {
        let term = self.own()?;
        let (responder, receiver) = oneshot::channel();
        let queued = Queued { request, responder: Some(responder) };
        match term.queue.try_send(queued) {
            Ok(()) => {}
            Err(mpsc::error::TrySendError::Full(_)) => {
                return Err(decube_engine::Error::TooManyRequests.into());
            }
            Err(mpsc::error::TrySendError::Closed(_)) => return Err(Error::NotLeader),
        }
        drop(term);
        // The writer responds to everything that it takes from the queue.
        receiver.await.unwrap_or(Err(Error::NotLeader))
    }
}
