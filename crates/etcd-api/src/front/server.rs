//! A port together with the front end that it serves, and the runtime of both.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use decube_front_end::key_value::{
    KeyValue, Memory, OpenError, Postgres, PostgresOptions, Tikv, TikvOptions,
};
use decube_front_end::{FrontEnd, Options};
use decube_tls::{ClientTls, ServerTls, TlsError, TlsFiles};
use parking_lot::Mutex;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::access::Revocations;
use crate::options::ServeOptions;
use crate::server::{EtcdServer, ServeError};

/// Time to give up the seat when the server stops. Without it the others wait longer.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long PostgreSQL keeps replaced values for reads in progress.
const POSTGRES_HISTORY: Duration = Duration::from_secs(60);

/// The storage cluster of a front end. It has no `Debug`, because the URL may contain a password.
#[derive(Clone)]
pub struct ClusterOptions {
    /// The URL of a PostgreSQL database, which is used instead of `endpoints` and `tls`.
    pub postgres_url: Option<String>,
    /// What [`FrontEndServer::postgres_position`] has last returned on this server, or nothing.
    pub postgres_position: Vec<i64>,
    /// The placement drivers of a TiKV cluster. Without any, the data is in memory, for tests.
    pub endpoints: Vec<String>,
    /// The certificates for connections to the cluster; `None`: without TLS.
    pub tls: Option<TlsFiles>,
    /// Time limit of each operation on the cluster.
    pub timeout: Duration,
}

/// Why a front end does not start.
#[derive(Debug, thiserror::Error)]
pub enum FrontEndError {
    /// The operating system rejected a thread.
    #[error("cannot start the threads of the store")]
    Threads(#[from] io::Error),
    /// The certificates for the cluster cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The database cannot be opened.
    #[error(transparent)]
    Postgres(#[from] OpenError),
    /// The cluster does not respond.
    #[error("the storage cluster cannot be used: {0}")]
    Cluster(decube_front_end::Error),
    /// The port cannot be served.
    #[error(transparent)]
    Serve(#[from] ServeError),
}

/// A running port with its front end. Dropping it stops both.
pub struct FrontEndServer {
    port: EtcdServer,
    front: Arc<FrontEnd>,
    postgres: Option<Arc<Postgres>>,
    stopping: watch::Sender<bool>,
    running: Mutex<Option<(Runtime, JoinHandle<()>)>>,
}

impl FrontEndServer {
    /// Connects to the cluster, serves the port, and takes part in the writes.
    pub fn start(
        cluster: ClusterOptions,
        options: Options,
        serve: ServeOptions,
    ) -> Result<Self, FrontEndError> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("front-end")
            .enable_all()
            .build()?;
        let ClusterOptions { postgres_url, postgres_position, endpoints, tls, timeout } = cluster;
        let tls = tls.map(ClientTls::open).transpose()?;
        let postgres = postgres_url.map(|url| {
            let (history, last_position) = (POSTGRES_HISTORY, postgres_position);
            let options = PostgresOptions { url, timeout, history, last_position };
            runtime.block_on(Postgres::open(options)).map(Arc::new)
        });
        let postgres = postgres.transpose()?;
        let front = runtime.block_on(async {
            let engine: Arc<dyn KeyValue> = if let Some(postgres) = postgres.clone() {
                postgres
            } else if endpoints.is_empty() {
                Arc::new(Memory::default())
            } else {
                Arc::new(Tikv::new(TikvOptions { endpoints, tls, timeout }))
            };
            FrontEnd::open(engine, options).await.map_err(FrontEndError::Cluster)
        })?;
        let front = Arc::new(front);
        let advertised = serve.advertise_client_urls.first().cloned();
        let port = EtcdServer::start_front_end(&front, serve)?;
        let address = advertised.map_or_else(
            || port.local_address().to_string(),
            |url| url.split_once("://").map_or(url.as_str(), |(_, address)| address).to_owned(),
        );
        let (stopping, stop) = watch::channel(false);
        let writing = {
            let _runtime = runtime.enter();
            front.campaign(address, stop)
        };
        Ok(Self { port, front, postgres, stopping, running: Mutex::new(Some((runtime, writing))) })
    }

    /// Where clients connect to.
    #[must_use]
    pub fn local_address(&self) -> SocketAddr {
        self.port.local_address()
    }

    /// The secret with which clients get access to stored objects.
    #[must_use]
    pub fn secret(&self) -> &[u8] {
        self.front.secret()
    }

    /// Reads [`Postgres::position`]. `None` if that fails, and on another engine.
    pub fn postgres_position(&self) -> Option<Vec<i64>> {
        let postgres = self.postgres.clone()?;
        let runtime = self.running.lock().as_ref()?.0.handle().clone();
        // As a task, so that `stop` ends it.
        runtime.block_on(runtime.spawn(async move { postgres.position().await })).ok()?.ok()
    }

    /// The TLS configuration, if TLS is served.
    #[must_use]
    pub fn tls(&self) -> Option<&ServerTls> {
        self.port.tls()
    }

    /// See [`EtcdServer::revocations`].
    #[must_use]
    pub fn revocations(&self) -> &Revocations {
        self.port.revocations()
    }

    /// Finishes the calls in progress, then lets another server write. Calling it twice is allowed.
    pub fn stop(&self, grace: Duration) -> bool {
        let drained = self.port.stop(grace);
        self.stopping.send_replace(true);
        if let Some((runtime, writing)) = self.running.lock().take() {
            if runtime.block_on(async { timeout(LEAVE_TIMEOUT, writing).await }).is_err() {
                tracing::warn!(
                    "the storage cluster does not answer, so another server takes over later"
                );
            }
            runtime.shutdown_background();
        }
        drained
    }
}

impl Drop for FrontEndServer {
    fn drop(&mut self) {
        self.stop(Duration::ZERO);
    }
}
