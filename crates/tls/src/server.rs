//! TLS for accepted connections.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rustls::ServerConfig;
use rustls::sign::CertifiedKey;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, sink};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use crate::files::Contents;
use crate::options::{ClientAuth, TlsError, TlsFiles};
use crate::reload::{Reloaded, TlsStatus, mismatch, provider};
use crate::server_config::server_config;
use crate::socket::Socket;

/// How much a rejected client may still send, and for how long.
const DRAIN_BYTES_MAX: u64 = 256 << 10;
const DRAIN_TIME: Duration = Duration::from_secs(1);

/// Limits for clients that are not authenticated yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServerLimits {
    /// From the first byte to the end of the handshake.
    pub handshake_timeout: Duration,
    /// Concurrent handshakes. Further ones wait, and the wait counts towards their timeout.
    pub handshakes_max: usize,
}

impl Default for ServerLimits {
    fn default() -> Self {
        Self { handshake_timeout: Duration::from_secs(10), handshakes_max: 1_000 }
    }
}

/// Starts TLS on accepted connections. Clones share their state.
#[derive(Clone)]
pub struct ServerTls(Arc<Inner>);

struct Inner {
    reloaded: Arc<Reloaded<ServerConfig>>,
    limits: ServerLimits,
    handshakes: Semaphore,
    failures: AtomicU64,
}

impl ServerTls {
    /// Reads the files. Offers HTTP/2 and HTTP/1.1.
    pub fn open(files: TlsFiles, limits: ServerLimits) -> Result<Self, TlsError> {
        Ok(Self(Arc::new(Inner {
            reloaded: Arc::new(Reloaded::open(files, config)?),
            limits,
            handshakes: Semaphore::new(limits.handshakes_max),
            failures: AtomicU64::new(0),
        })))
    }

    /// Starts TLS on a connection, or fails within the handshake timeout.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<Socket> {
        let handshake = async {
            // Never closed.
            let _permit = self.0.handshakes.acquire().await;
            TlsAcceptor::from(self.0.reloaded.current()).accept(stream).into_fallible().await
        };
        let error = match timeout(self.0.limits.handshake_timeout, handshake).await {
            Ok(Ok(stream)) => return Ok(Socket::Tls(Box::new(stream.into()))),
            Ok(Err((error, stream))) => {
                drain(stream).await;
                error
            }
            Err(_late) => io::ErrorKind::TimedOut.into(),
        };
        self.0.failures.fetch_add(1, Ordering::Relaxed);
        Err(error)
    }

    /// Failed handshakes: a wrong or missing client certificate, a client that does not trust this
    /// server, another protocol, or a timeout.
    #[must_use]
    pub fn handshake_failures(&self) -> u64 {
        self.0.failures.load(Ordering::Relaxed)
    }

    /// The certificate in use, and why newer files were rejected.
    #[must_use]
    pub fn status(&self) -> TlsStatus {
        self.0.reloaded.status()
    }

    /// Reads the files now. Returns whether they changed and are in use. Blocks for the disk.
    pub fn reload(&self) -> Result<bool, TlsError> {
        self.0.reloaded.reload()
    }

    /// Reloads the files once per interval, until dropped.
    pub async fn follow_files(&self, interval: Duration) {
        Arc::clone(&self.0.reloaded).follow_files(interval).await;
    }
}

/// Lets a rejected client read the reason. Closing the connection with unread data would reset it,
/// and the client would lose the alert.
async fn drain(mut stream: TcpStream) {
    let draining = async {
        stream.shutdown().await?;
        copy(&mut stream.take(DRAIN_BYTES_MAX), &mut sink()).await
    };
    // The connection is closed in any case.
    let _ = timeout(DRAIN_TIME, draining).await;
}

fn config(contents: &Contents, files: &TlsFiles) -> Result<ServerConfig, TlsError> {
    let (chain, key) = contents.pair(files)?;
    let client_cas = (files.client_auth != ClientAuth::None)
        .then(|| contents.cas(files, "checking the certificates of clients"))
        .transpose()?;
    let pair =
        CertifiedKey::from_der(chain, key, &provider()).map_err(|error| mismatch(files, &error))?;
    Ok(server_config(pair, client_cas, files.client_auth))
}
