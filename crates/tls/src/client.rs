//! TLS for outgoing connections: presents a client certificate and verifies the server's.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::files::Contents;
use crate::options::{TlsError, TlsFiles};
use crate::reload::{Reloaded, TlsStatus, mismatch, provider};
use crate::socket::Socket;
use crate::verifier::Verifier;

/// Starts TLS on outgoing connections. Clones share their state.
#[derive(Clone)]
pub struct ClientTls(Arc<Reloaded<ClientConfig>>);

impl ClientTls {
    /// Reads the files. Connections use HTTP/2.
    pub fn open(files: TlsFiles) -> Result<Self, TlsError> {
        Ok(Self(Arc::new(Reloaded::open(files, config)?)))
    }

    /// Starts TLS on a connection. The server's certificate must be valid for `host`, a name or an
    /// address. Has no timeout.
    pub async fn connect(&self, host: &str, stream: TcpStream) -> io::Result<Socket> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        // Otherwise the second short record of a request waits until the first one is acknowledged.
        stream.set_nodelay(true)?;
        let stream = TlsConnector::from(self.0.current()).connect(name, stream).await?;
        Ok(Socket::Tls(Box::new(stream.into())))
    }

    /// The certificate in use, and why newer files were rejected.
    #[must_use]
    pub fn status(&self) -> TlsStatus {
        self.0.status()
    }

    /// Reads the files now. Returns whether they changed and are in use. Blocks for the disk.
    pub fn reload(&self) -> Result<bool, TlsError> {
        self.0.reload()
    }

    /// Reloads the files once per interval, until dropped.
    pub async fn follow_files(&self, interval: Duration) {
        Arc::clone(&self.0).follow_files(interval).await;
    }
}

fn config(contents: &Contents, files: &TlsFiles) -> Result<ClientConfig, TlsError> {
    let cas = contents.cas(files, "checking the certificates of peers")?;
    let (chain, key) = contents.pair(files)?;
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| mismatch(files, &error))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Verifier::new(cas)))
        .with_client_auth_cert(chain, key)
        .map_err(|error| mismatch(files, &error))?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(config)
}
