//! A worker: one thread with a single-threaded runtime and a share of the connections.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread;

use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::connection::Connections;
use crate::inbox::Inbox;
use crate::metrics::Counters;
use crate::options::ServeOptions;
use crate::router::{Handler, Shared};

/// An accepted connection, with its permit from the connection limit.
pub(crate) struct Accepted {
    pub(crate) stream: std::net::TcpStream,
    pub(crate) client: SocketAddr,
    pub(crate) permit: OwnedSemaphorePermit,
}

/// Queue for connections that are accepted faster than a worker takes them; further ones wait in
/// the listener's backlog.
const ACCEPTED_WAITING_MAX: usize = 256;

pub(crate) struct Worker {
    pub(crate) options: Arc<ServeOptions>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) shared: Shared,
    /// Ends connections that drain too slowly.
    pub(crate) aborting: CancellationToken,
}

impl Worker {
    /// Starts the thread. It ends when the sender is dropped and its connections are drained;
    /// `alive` is dropped last.
    pub(crate) fn start<Router: Handler>(
        self,
        index: usize,
        alive: std::sync::mpsc::Sender<()>,
        router: impl FnOnce(&Self, &Arc<Inbox>) -> io::Result<Router>,
    ) -> io::Result<(mpsc::Sender<Accepted>, thread::JoinHandle<()>)> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (sender, accepted) = mpsc::channel(ACCEPTED_WAITING_MAX);
        let inbox = Arc::new(Inbox::default());
        let router = router(&self, &inbox)?;
        let thread = thread::Builder::new().name(format!("etcd-api-{index}")).spawn(move || {
            runtime.block_on(self.run(accepted, inbox, router));
            drop(runtime);
            drop(alive);
        })?;
        Ok((sender, thread))
    }

    async fn run(
        self,
        mut accepted: mpsc::Receiver<Accepted>,
        inbox: Arc<Inbox>,
        router: impl Handler,
    ) {
        let connections = Arc::new(Connections::new(router, self.options, self.shared));
        let open = TaskTracker::new();
        let dispatch = tokio::spawn(inbox.dispatch());
        while let Some(Accepted { stream, client, permit }) = accepted.recv().await {
            let Ok(stream) = TcpStream::from_std(stream) else { continue };
            let counters = Arc::clone(&self.counters);
            let connections = Arc::clone(&connections);
            open.spawn(async move {
                counters.connections_opened.add(1);
                connections.serve(stream, client).await;
                counters.connections_closed.add(1);
                drop(permit);
            });
        }
        open.close();
        tokio::select! {
            () = open.wait() => {}
            () = self.aborting.cancelled() => {}
        }
        dispatch.abort();
    }
}
