//! The interface of replication. Its calls are synchronous; it owns its threads.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use decube_engine::{Engine, Error, InstallError, Revision, Role, TxnRequest};
use parking_lot::Mutex;
use tokio::runtime::Runtime;
use tokio::time::timeout;

use crate::node::Node;
use crate::options::{Addresses, ReplicationOptions};
use crate::status::ReplicationStatus;
use crate::{asking, dialer, server};

/// One thread sends frames while the other reads a file.
const THREADS: usize = 2;

/// How long sessions may take to end when the member stops.
const STOP_GRACE: Duration = Duration::from_secs(5);

/// The interval between two checks of a condition.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Why replication cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Another process uses the address.
    #[error("{address} is in use; stop the other process or choose another address")]
    AddressInUse { address: SocketAddr },
    /// The operating system rejected the address.
    #[error("cannot listen on {address}")]
    Listen { address: SocketAddr, source: io::Error },
    /// The operating system rejected a thread.
    #[error("cannot start the threads that replicate")]
    Start { source: io::Error },
    /// Peers could not authenticate.
    #[error(
        "peers must authenticate: set the same replication.token on all of them, or require client \
         certificates"
    )]
    NoProof,
    /// The store was opened without a role.
    #[error("the store has no role; open it as a primary or as a standby")]
    NoRole,
}

/// Why revisions that were sent as writes are rejected.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// A session with the primary sends the same revisions.
    #[error("this standby receives all revisions from its primary")]
    Fed,
    /// The store rejected a revision. Those before it are applied.
    #[error(transparent)]
    Rejected(#[from] Error),
    /// A revision without writes does not exist.
    #[error("revision {} writes nothing, but every revision of a primary does", revision.0)]
    NoWrites { revision: Revision },
}

/// Why a standby was not promoted.
#[derive(Debug, thiserror::Error)]
pub enum PromoteError {
    /// It does not hold its cluster's data. It can be forced.
    #[error("{missing}")]
    NoCopy { missing: String },
    /// The store rejected.
    #[error(transparent)]
    Install(#[from] InstallError),
}

/// The running replication of a store. Dropping it stops it.
pub struct Replication {
    node: Arc<Node>,
    local_address: SocketAddr,
    /// `None` once it accepts connections.
    listener: Mutex<Option<TcpListener>>,
    has_joined: AtomicBool,
    runtime: Mutex<Option<Runtime>>,
    /// Only one promotion or demotion runs at a time.
    changing: Mutex<()>,
}

impl Replication {
    /// Opens the peer port and connects to the peers, in the role of the store.
    pub fn start(engine: Engine, options: ReplicationOptions) -> Result<Self, StartError> {
        let replication = Self::open(engine, options)?;
        replication.join();
        Ok(replication)
    }

    /// Opens the peer port, but accepts and makes no connections before [`Replication::ask_peers`] or
    /// [`Replication::join`]: the start of this member may still fail.
    pub fn open(engine: Engine, options: ReplicationOptions) -> Result<Self, StartError> {
        if engine.member_role().role == Role::Standalone {
            return Err(StartError::NoRole);
        }
        if options.token.is_none() && (options.server_tls.is_none() || options.client_tls.is_none())
        {
            return Err(StartError::NoProof);
        }
        let address = options.listen;
        let listener = server::listen(address).map_err(|source| match source.kind() {
            io::ErrorKind::AddrInUse => StartError::AddressInUse { address },
            _ => StartError::Listen { address, source },
        })?;
        let local_address =
            listener.local_addr().map_err(|source| StartError::Listen { address, source })?;
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(THREADS)
            .thread_name("replication")
            .enable_all()
            .build()
            .map_err(|source| StartError::Start { source })?;
        Ok(Self {
            node: Arc::new(Node::new(engine, options)),
            local_address,
            listener: Mutex::new(Some(listener)),
            has_joined: AtomicBool::new(false),
            runtime: Mutex::new(Some(runtime)),
            changing: Mutex::new(()),
        })
    }

    /// Asks the peers of a primary whether another member replaced it, before a client writes here.
    /// Blocks for at most two seconds. Accepts connections from now on, because peers may ask too.
    pub fn ask_peers(&self) {
        let Self { node, .. } = self;
        let runtime = self.runtime.lock();
        let Some(runtime) = runtime.as_ref() else { return };
        if node.engine.member_role().role != Role::Primary || node.options.peers.is_empty() {
            return;
        }
        self.respond(runtime);
        runtime.block_on(asking::ask_peers(node));
    }

    /// Accepts connections and dials the peers. Joining twice is fine.
    pub fn join(&self) {
        let Self { node, .. } = self;
        let runtime = self.runtime.lock();
        let Some(runtime) = runtime.as_ref() else { return };
        if self.has_joined.swap(true, Ordering::SeqCst) {
            return;
        }
        self.respond(runtime);
        for address in &node.options.peers {
            let dialing = dialer::run(Arc::clone(node), address.clone());
            runtime.spawn(node.tasks.track_future(dialing));
        }
    }

    fn respond(&self, runtime: &Runtime) {
        let Self { node, .. } = self;
        let Some(listener) = self.listener.lock().take() else { return };
        runtime.spawn(node.tasks.track_future(server::run(Arc::clone(node), listener)));
        let reload = node.options.tls_reload_interval;
        if let Some(tls) = node.options.server_tls.clone() {
            runtime.spawn(async move { tls.follow_files(reload).await });
        }
        if let Some(tls) = node.options.client_tls.clone() {
            runtime.spawn(async move { tls.follow_files(reload).await });
        }
        tracing::info!(address = %self.local_address, "the peer port is open");
    }

    /// The address of the peer port.
    #[must_use]
    pub fn local_address(&self) -> SocketAddr {
        self.local_address
    }

    /// The current state. Does not use the disk.
    #[must_use]
    pub fn status(&self) -> ReplicationStatus {
        let member_role = self.node.engine.member_role();
        let store = self.node.engine.status();
        let leads = (member_role.role == Role::Primary).then(|| member_role.term());
        let (primary, peers) = self.node.peers.all(store.log_sequence, leads);
        let lag = if member_role.role == Role::Standby {
            self.node.peers.lag(store.log_sequence)
        } else {
            Duration::ZERO
        };
        ReplicationStatus {
            role: member_role.role,
            term: member_role.term(),
            raised_by: member_role.raised_by(),
            sequence: store.log_sequence,
            revision: store.revision.0,
            primary: primary.filter(|_| member_role.role == Role::Standby),
            peers,
            lag_seconds: lag.as_secs_f64(),
            missing: self.node.missing(),
            copied_at: self.node.peers.copied_at().filter(|_| member_role.role == Role::Standby),
            conflict: self.node.conflict(),
        }
    }

    /// Files with frames of this member that its new primary did not have. Reads a directory.
    #[must_use]
    pub fn tails(&self) -> Vec<String> {
        let files = self.node.engine.side_files();
        let files = files.inspect_err(|error| tracing::warn!(%error, "cannot list side files"));
        files.unwrap_or_default().iter().map(|path| path.display().to_string()).collect()
    }

    /// The primary of this standby: its id and the address of its etcd port. `None` if unknown.
    #[must_use]
    pub fn primary(&self) -> Option<(u64, String)> {
        self.node.peers.source()
    }

    /// Sends the addresses of this member's ports to its peers.
    pub fn announce(&self, rest: String, grpc: String, etcd: String) {
        let mut addresses = self.node.addresses.lock();
        let new = Addresses { rest, grpc, etcd, ..addresses.clone() };
        let have_changed = *addresses != new;
        *addresses = new;
        drop(addresses);
        if have_changed {
            self.node.begin_epoch();
        }
    }

    /// Applies revisions of the primary that were sent as writes, with the same revision numbers.
    /// Ignores those that are here already. Returns the new revision of the store. The next session
    /// with the primary begins with a dump.
    pub fn copy_revisions(
        &self,
        revisions: Vec<(Revision, TxnRequest)>,
    ) -> Result<Revision, CopyError> {
        let node = &self.node;
        let _fed = node.begin_feed().ok_or(CopyError::Fed)?;
        let copied = revisions.into_iter().try_for_each(|(revision, txn)| {
            let found = node.engine.copy_revision(revision, txn)?;
            if found < revision { Err(CopyError::NoWrites { revision }) } else { Ok(()) }
        });
        copied.map(|()| node.engine.revision())
    }

    /// Makes this standby the primary of a new term. Blocks while the dump is written. Does nothing
    /// on a primary. A standby that does not hold its cluster's data is promoted only by `force`.
    pub fn promote(&self, force: bool) -> Result<(), PromoteError> {
        let _changing = self.changing.lock();
        if let Some(missing) = self.node.missing().filter(|_| !force) {
            return Err(PromoteError::NoCopy { missing });
        }
        let promoted = self.node.engine.promote();
        self.node.begin_epoch();
        Ok(promoted?)
    }

    /// Makes this primary a standby. It stops writes and waits, but no longer than a peer may be
    /// silent, until a standby has all of them. Does nothing on a standby. It needs no standby, because
    /// operators also use it to stop a primary that its peers cannot reach.
    pub fn demote(&self) -> Result<(), Error> {
        let _changing = self.changing.lock();
        let was_primary = self.node.engine.member_role().role == Role::Primary;
        if was_primary {
            self.node.engine.stop_writes();
            self.hand_over();
        }
        let demoted = self.node.engine.demote();
        if was_primary && demoted.is_ok() {
            self.node.peers.stepped_down();
        }
        self.node.begin_epoch();
        demoted
    }

    /// Waits until a standby has everything, but no longer than a peer may be silent.
    fn hand_over(&self) {
        let runtime = self.runtime.lock();
        let Some(runtime) = runtime.as_ref() else { return };
        let last = self.node.engine.status().log_sequence;
        let waiting = async {
            while !self.node.peers.a_standby_has(last) {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let patience = self.node.options.peer_timeout;
        // The timer needs the runtime it is made in.
        if runtime.block_on(async { timeout(patience, waiting).await }).is_err() {
            tracing::warn!("no standby has all writes of this primary");
        }
    }

    /// Ends all sessions and closes the peer port. Stopping twice is fine.
    pub fn stop(&self) {
        self.node.stopping.cancel();
        self.node.tasks.close();
        if let Some(runtime) = self.runtime.lock().take() {
            let tasks = self.node.tasks.clone();
            let ended = async { timeout(STOP_GRACE, tasks.wait()).await };
            if runtime.block_on(ended).is_err() {
                tracing::error!("a session did not end in time");
            }
            runtime.shutdown_timeout(STOP_GRACE);
        }
    }
}

impl Drop for Replication {
    fn drop(&mut self) {
        self.stop();
    }
}
