//! The server of the port: binds it, starts the workers, drains them on request. Synchronous; owns
//! its threads.
//!
//! All workers share one listener, so that the operating system rejects a second server on the same
//! port instead of giving it some of the connections.

use std::future;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::mpsc as sync_mpsc;
use std::thread;
use std::time::Duration;

use decube_engine::Engine;
use decube_front_end::FrontEnd;
use decube_http2::Budget;
use decube_tls::{ServerLimits, ServerTls, TlsError};
use parking_lot::Mutex;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::sync::{Semaphore, mpsc};
use tokio_util::sync::CancellationToken;

use crate::access::Revocations;
use crate::auth::{JwtError, Users};
use crate::front::FrontRouter;
use crate::inbox::Inbox;
use crate::metrics::Counters;
use crate::options::ServeOptions;
use crate::router::{Handler, Router, Shared};
use crate::store::Store;
use crate::worker::{Accepted, Worker};

/// How long a new connection waits for the workers to close the ones that it has evicted.
const EVICTION_TIME: Duration = Duration::from_secs(1);

/// Connections that the operating system holds before they are accepted.
const BACKLOG: i32 = 4096;

/// Delay after an error of the listener, such as too many open files.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Why the port cannot be served.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// Another process listens there.
    #[error("{address} is in use; stop what listens there or choose another address")]
    AddressInUse { address: SocketAddr },
    /// The operating system rejected the address.
    #[error("cannot listen on {address}")]
    Listen { address: SocketAddr, source: io::Error },
    /// The operating system rejected a thread.
    #[error("cannot start the threads that serve {address}")]
    Start { address: SocketAddr, source: io::Error },
    /// The keys for tokens cannot be used.
    #[error(transparent)]
    Jwt(#[from] JwtError),
    /// The certificates cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
}

/// A running server. Dropping it stops it at once.
pub struct EtcdServer {
    local_address: SocketAddr,
    tls: Option<ServerTls>,
    revocations: Revocations,
    draining: CancellationToken,
    aborting: CancellationToken,
    threads: Mutex<Threads>,
}

/// All of the server's threads; each drops its sender when it ends.
struct Threads {
    handles: Vec<thread::JoinHandle<()>>,
    ended: sync_mpsc::Receiver<()>,
}

impl EtcdServer {
    /// Binds the address and serves the engine on it.
    pub fn start(engine: &Engine, options: ServeOptions) -> Result<Self, ServeError> {
        Self::open(options, |worker, inbox| {
            let store = Store::new(
                engine.clone(),
                Arc::clone(&worker.options),
                Arc::clone(inbox),
                Arc::clone(&worker.counters),
                Arc::clone(&worker.shared.users),
                Arc::clone(&worker.shared.members),
            );
            Router::new(Arc::new(store), Arc::clone(&worker.counters), &worker.shared)
                .map_err(io::Error::other)
        })
    }

    /// Binds the address and serves a store without data of its own.
    pub fn start_front_end(
        front: &Arc<FrontEnd>,
        options: ServeOptions,
    ) -> Result<Self, ServeError> {
        Self::open(options, |worker, _inbox| Ok(FrontRouter::new(Arc::clone(front), worker)))
    }

    /// `router` creates the services of a worker.
    fn open<Services: Handler>(
        mut options: ServeOptions,
        router: impl Fn(&Worker, &Arc<Inbox>) -> io::Result<Services>,
    ) -> Result<Self, ServeError> {
        let handshake_timeout = options.tls_handshake_timeout;
        // The budget limits handshakes. In a queue, stalled ones would hold up all others.
        let limits = ServerLimits { handshake_timeout, handshakes_max: Semaphore::MAX_PERMITS };
        let tls = options.tls.clone();
        let tls = tls.map(|files| ServerTls::open(files, limits)).transpose()?;
        let users = Arc::new(Users::open(&options)?);
        let listener = listen(options.address)?;
        let local_address = listener
            .local_addr()
            .map_err(|source| ServeError::Listen { address: options.address, source })?;
        if options.advertise_client_urls.is_empty() {
            let scheme = if tls.is_some() { "https" } else { "http" };
            options.advertise_client_urls.push(format!("{scheme}://{local_address}"));
        }
        if options.advertise_peer_urls.is_empty() {
            options.advertise_peer_urls.push("http://localhost:2380".to_owned());
        }
        Self::start_threads(router, &Arc::new(options), listener, tls, users)
            .map_err(|source| ServeError::Start { address: local_address, source })
    }

    fn start_threads<Services: Handler>(
        router: impl Fn(&Worker, &Arc<Inbox>) -> io::Result<Services>,
        options: &Arc<ServeOptions>,
        listener: TcpListener,
        tls: Option<ServerTls>,
        users: Arc<Users>,
    ) -> io::Result<Self> {
        let local_address = listener.local_addr()?;
        let draining = CancellationToken::new();
        let aborting = CancellationToken::new();
        let revocations = Revocations::new();
        let counters: Arc<[_]> =
            (0..options.workers.get()).map(|_| Arc::new(Counters::default())).collect();
        let shared = Shared {
            counters: Arc::clone(&counters),
            budget: Budget::new(options.budget),
            checks: Arc::default(),
            draining: draining.clone(),
            users,
            members: Arc::default(),
            revocations: revocations.clone(),
            tls: tls.clone(),
        };
        let mut senders = Vec::new();
        let mut handles = Vec::new();
        let (alive, ended) = sync_mpsc::channel();
        for (index, counters) in counters.iter().enumerate() {
            let worker = Worker {
                options: Arc::clone(options),
                counters: Arc::clone(counters),
                shared: shared.clone(),
                aborting: aborting.clone(),
            };
            let (sender, handle) = worker.start(index, alive.clone(), &router)?;
            senders.push(sender);
            handles.push(handle);
        }
        let acceptor = Acceptor {
            workers: senders,
            permits: Arc::new(Semaphore::new(options.connections_max)),
            tls_reload_interval: options.tls_reload_interval,
            shared,
        };
        handles.push(acceptor.start(listener, alive)?);
        let (workers, with_tls) = (options.workers, tls.is_some());
        tracing::info!(address = %local_address, workers, with_tls, "etcd API is served");
        let threads = Mutex::new(Threads { handles, ended });
        Ok(Self { local_address, tls, revocations, draining, aborting, threads })
    }

    /// Where clients connect to.
    #[must_use]
    pub fn local_address(&self) -> SocketAddr {
        self.local_address
    }

    /// The TLS configuration, if TLS is served.
    #[must_use]
    pub fn tls(&self) -> Option<&ServerTls> {
        self.tls.as_ref()
    }

    /// The client certificates whose connections it closes.
    #[must_use]
    pub fn revocations(&self) -> &Revocations {
        &self.revocations
    }

    /// Stops accepting, ends streams so that clients reconnect to another server, and finishes the
    /// calls in progress. After `grace`, closes the remaining connections. Returns whether all
    /// calls completed. Calling it twice is allowed.
    pub fn stop(&self, grace: Duration) -> bool {
        self.draining.cancel();
        let mut threads = self.threads.lock();
        // Threads send nothing; the channel disconnects when all of them have ended.
        let drained =
            threads.ended.recv_timeout(grace) == Err(sync_mpsc::RecvTimeoutError::Disconnected);
        self.aborting.cancel();
        for thread in threads.handles.drain(..) {
            if thread.join().is_err() {
                tracing::error!("a thread of the etcd API panicked");
            }
        }
        drained
    }
}

impl Drop for EtcdServer {
    fn drop(&mut self) {
        self.stop(Duration::ZERO);
    }
}

fn listen(address: SocketAddr) -> Result<TcpListener, ServeError> {
    let bind = || -> io::Result<TcpListener> {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
        // After a restart, connections of the old process may still be in TIME_WAIT.
        socket.set_reuse_address(true)?;
        socket.set_nonblocking(true)?;
        socket.bind(&address.into())?;
        socket.listen(BACKLOG)?;
        Ok(socket.into())
    };
    bind().map_err(|source| match source.kind() {
        io::ErrorKind::AddrInUse => ServeError::AddressInUse { address },
        _ => ServeError::Listen { address, source },
    })
}

/// Reloads changed certificate files; never returns.
async fn follow_files(tls: Option<ServerTls>, interval: Duration) {
    match tls {
        Some(tls) => tls.follow_files(interval).await,
        None => future::pending().await,
    }
}

/// Passes connections to the workers in turn.
struct Acceptor {
    workers: Vec<mpsc::Sender<Accepted>>,
    permits: Arc<Semaphore>,
    tls_reload_interval: Duration,
    shared: Shared,
}

impl Acceptor {
    fn start(
        self,
        listener: TcpListener,
        alive: sync_mpsc::Sender<()>,
    ) -> io::Result<thread::JoinHandle<()>> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .thread_name("etcd-api-files")
            .build()?;
        thread::Builder::new().name("etcd-api-accept".to_owned()).spawn(move || {
            runtime.block_on(self.run(listener));
            drop(alive);
        })
    }

    async fn run(self, listener: TcpListener) {
        let Shared { draining, tls, .. } = self.shared.clone();
        tokio::select! {
            () = self.accept(listener) => {}
            () = follow_files(tls, self.tls_reload_interval) => {}
            () = draining.cancelled() => {}
        }
    }

    async fn accept(&self, listener: TcpListener) {
        let listener = match tokio::net::TcpListener::from_std(listener) {
            Ok(listener) => listener,
            Err(error) => return tracing::error!(%error, "cannot serve the listener"),
        };
        for worker in self.workers.iter().cycle() {
            let accepted = loop {
                match listener.accept().await {
                    Ok((stream, client)) => {
                        if let Some(accepted) = self.admit(stream, client).await {
                            break accepted;
                        }
                    }
                    Err(error) => {
                        // That frees their descriptors.
                        let _ = self.shared.budget.evict_unknown();
                        tracing::warn!(%error, "cannot accept a connection");
                        tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                    }
                }
            };
            if worker.send(accepted).await.is_err() {
                return tracing::error!("a worker of the etcd API ended");
            }
        }
    }

    async fn admit(&self, stream: tokio::net::TcpStream, client: SocketAddr) -> Option<Accepted> {
        let mut permit = Arc::clone(&self.permits).try_acquire_owned().ok();
        if permit.is_none() && self.shared.budget.evict_unknown() {
            let freed = Arc::clone(&self.permits).acquire_owned();
            permit = tokio::time::timeout(EVICTION_TIME, freed).await.ok().and_then(Result::ok);
        }
        let Some(permit) = permit else {
            tracing::warn!("too many connections: closed a new one");
            return None;
        };
        Some(Accepted { stream: stream.into_std().ok()?, client, permit })
    }
}
