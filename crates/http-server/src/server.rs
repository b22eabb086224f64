//! The server's thread: it accepts connections, and serves them in a single-threaded runtime.

use std::cell::Cell;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use decube_http2::{Account, Budget, Usage};
use decube_tls::ListenerTls;
use parking_lot::Mutex;
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::{LocalSet, spawn_local, yield_now};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::connection;
use crate::exchange::Exchange;
use crate::http2;
use crate::mailbox::{Event, Mailbox};
use crate::options::{Limits, Options};

/// The pause after a failed `accept`, as when the process has no descriptors left.
const ACCEPT_RETRY_TIME: Duration = Duration::from_secs(1);
const FULL_WARNING_INTERVAL: Duration = Duration::from_secs(60);
const OWNER_RESERVE_CONNECTIONS: usize = 64;

/// A running server. Dropping it closes all connections.
pub struct HttpServer {
    shared: Arc<Shared>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

/// What the server's thread shares with its owner.
pub(crate) struct Shared {
    mailbox: Arc<Mailbox>,
    pub(crate) budget: Arc<Budget>,
    pub(crate) connections: Semaphore,
    /// For the Unix socket, when all other connections are taken.
    pub(crate) owner_reserve: Semaphore,
    /// For connections that are not served: in their handshake, or being rejected.
    pub(crate) handshakes: Semaphore,
    connections_max: usize,
    pub(crate) draining: CancellationToken,
    closing: CancellationToken,
}

/// What the connections of a server share.
pub(crate) struct Server {
    pub(crate) shared: Arc<Shared>,
    pub(crate) limits: Limits,
    pub(crate) tls: Option<Arc<ListenerTls>>,
    pub(crate) http2: decube_http2::Server,
    exchanges: Cell<u64>,
    /// The evictions of the budget that the mailbox has seen.
    evictions: Cell<u64>,
    warned_at: Cell<Option<Instant>>,
}

impl HttpServer {
    /// Starts to serve. The server's thread calls `wake` when there are events to [`Self::take`].
    pub fn start(options: Options, wake: impl Fn() + Send + 'static) -> io::Result<Self> {
        let Options { listener, unix_listener, tls, limits } = options;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let listeners = {
            let _entered = runtime.enter();
            Listeners::register(listener, unix_listener)?
        };
        let connections_max = limits.connections_max.min(Semaphore::MAX_PERMITS);
        let shared = Arc::new(Shared {
            mailbox: Arc::default(),
            budget: Budget::new(limits.budget),
            connections: Semaphore::new(connections_max),
            owner_reserve: Semaphore::new(OWNER_RESERVE_CONNECTIONS),
            handshakes: Semaphore::new(connections_max),
            connections_max,
            draining: CancellationToken::new(),
            closing: CancellationToken::new(),
        });
        let http2 = http2::new_server(&limits);
        let server = Server {
            shared: Arc::clone(&shared),
            limits,
            tls,
            http2,
            exchanges: Cell::new(0),
            evictions: Cell::new(0),
            warned_at: Cell::new(None),
        };
        let thread = thread::Builder::new().name("decube-http".into()).spawn(move || {
            let shared = Arc::clone(&server.shared);
            // Dropping the set ends all tasks, and so closes their exchanges.
            LocalSet::new().block_on(&runtime, async {
                spawn_local(Arc::clone(&shared.mailbox).deliver(wake));
                spawn_local(serve(listeners, Rc::new(server)));
                shared.closing.cancelled().await;
            });
        })?;
        Ok(Self { shared, thread: Mutex::new(Some(thread)) })
    }

    /// Takes the waiting events, oldest first.
    #[must_use]
    pub fn take(&self) -> Vec<Event> {
        self.shared.mailbox.take()
    }

    /// Wakes the server's thread for all calls of exchanges since the last flush.
    pub fn flush(&self) {
        self.shared.mailbox.flush();
    }

    /// The number of connections that are served.
    #[must_use]
    pub fn connections(&self) -> usize {
        self.shared.connections_max - self.shared.connections.available_permits()
    }

    /// The number of connections that are in their TLS handshake, or are being rejected.
    #[must_use]
    pub fn handshakes(&self) -> usize {
        self.shared.connections_max - self.shared.handshakes.available_permits()
    }

    /// The shares of the memory budget by name.
    #[must_use]
    pub fn usage(&self) -> [(&'static str, Usage); 2] {
        self.shared.budget.usage()
    }

    /// Stops listening, and closes each connection after its running requests. [`Event::Drained`]
    /// follows the last.
    pub fn drain(&self) {
        self.shared.draining.cancel();
    }

    /// Closes all connections, and waits for the end of the thread.
    pub fn close(&self) {
        self.shared.closing.cancel();
        let thread = self.thread.lock().take();
        // Only tasks can panic, and the runtime catches that.
        let _ = thread.map(JoinHandle::join);
    }
}

impl Drop for HttpServer {
    fn drop(&mut self) {
        self.close();
        // Waiting requests refer to the mailbox that holds them.
        drop(self.take());
    }
}

impl Server {
    pub(crate) fn warn_that_full(&self, address: SocketAddr) {
        if self.warned_at.get().is_none_or(|time| time.elapsed() >= FULL_WARNING_INTERVAL) {
            self.warned_at.set(Some(Instant::now()));
            let limit = self.limits.connections_max;
            tracing::warn!(%address, limit, "too many connections: new ones are rejected");
        }
    }

    pub(crate) fn new_exchange(
        &self,
        account: &Account,
        permit: Option<OwnedSemaphorePermit>,
    ) -> Arc<Exchange> {
        // Their memory must not wait for a busy application.
        let evictions = self.shared.budget.evictions();
        if self.evictions.replace(evictions) != evictions {
            self.shared.mailbox.discard_evicted();
        }
        let id = self.exchanges.replace(self.exchanges.get() + 1);
        Arc::new(Exchange::new(id, Arc::clone(&self.shared.mailbox), account, permit))
    }
}

struct Listeners {
    tcp: Option<TcpListener>,
    unix: Option<UnixListener>,
}

impl Listeners {
    fn register(
        tcp: Option<std::net::TcpListener>,
        unix: Option<std::os::unix::net::UnixListener>,
    ) -> io::Result<Self> {
        let tcp = tcp.map(|tcp| {
            tcp.set_nonblocking(true)?;
            TcpListener::from_std(tcp)
        });
        let unix = unix.map(|unix| {
            unix.set_nonblocking(true)?;
            UnixListener::from_std(unix)
        });
        Ok(Self { tcp: tcp.transpose()?, unix: unix.transpose()? })
    }

    /// Accepts a connection, and starts its task.
    async fn accept(&self, server: &Rc<Server>, tasks: &TaskTracker) -> io::Result<()> {
        let tcp = async { Some(self.tcp.as_ref()?.accept().await) };
        let unix = async { Some(self.unix.as_ref()?.accept().await) };
        tokio::select! {
            Some(accepted) = tcp => {
                let (stream, client) = accepted?;
                tasks.spawn_local(connection::serve_tcp(stream, client, Rc::clone(server)));
            }
            Some(accepted) = unix => {
                tasks.spawn_local(connection::serve_unix(accepted?.0, Rc::clone(server)));
            }
            else => std::future::pending().await,
        }
        Ok(())
    }
}

async fn serve(listeners: Listeners, server: Rc<Server>) {
    let connections = TaskTracker::new();
    let accepting = async {
        loop {
            if let Err(error) = listeners.accept(&server, &connections).await
                && error.kind() != io::ErrorKind::ConnectionAborted
            {
                if server.shared.budget.evict_unknown() {
                    // That frees their descriptors.
                    yield_now().await;
                    continue;
                }
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_RETRY_TIME).await;
            }
        }
    };
    server.shared.draining.run_until_cancelled(accepting).await;
    drop(listeners);
    connections.close();
    connections.wait().await;
    server.shared.mailbox.post(Event::Drained);
}
