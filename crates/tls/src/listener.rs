//! TLS for an HTTP listener whose owner reads and validates the files.

use std::sync::Arc;

use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::sign::CertifiedKey;

use crate::keys::SUPPORTED_KEYS;
use crate::options::ClientAuth;
use crate::reload::provider;
use crate::server_config::server_config;

/// Certificates and a key, in DER.
pub struct TlsMaterial {
    /// The server's certificate, followed by its intermediate certificates.
    pub chain: Vec<Vec<u8>>,
    /// Its key in PKCS #8. That they belong together is not checked.
    pub key: Vec<u8>,
    /// The CAs of clients. Without any, no certificate is requested.
    pub cas: Vec<Vec<u8>>,
    pub client_auth: ClientAuth,
}

/// The key of a [`TlsMaterial`] cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("the kind of the key is not supported; {SUPPORTED_KEYS}")]
pub struct UnsupportedKey;

/// The configuration for new handshakes. Any thread may replace it.
pub struct ListenerTls(Mutex<Arc<ServerConfig>>);

impl ListenerTls {
    pub fn new(material: TlsMaterial) -> Result<Self, UnsupportedKey> {
        Ok(Self(Mutex::new(config(material)?)))
    }

    /// Open connections keep their certificate.
    pub fn replace(&self, material: TlsMaterial) -> Result<(), UnsupportedKey> {
        let config = config(material)?;
        *self.0.lock() = config;
        Ok(())
    }

    #[must_use]
    pub fn current(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.0.lock())
    }
}

fn config(material: TlsMaterial) -> Result<Arc<ServerConfig>, UnsupportedKey> {
    let TlsMaterial { chain, key, cas, client_auth } = material;
    let key = provider().key_provider.load_private_key(PrivatePkcs8KeyDer::from(key).into());
    let chain = chain.into_iter().map(CertificateDer::from).collect();
    let pair = CertifiedKey::new(chain, key.map_err(|_| UnsupportedKey)?);
    let client_cas = (client_auth != ClientAuth::None && !cas.is_empty())
        .then(|| cas.into_iter().map(CertificateDer::from).collect());
    let mut config = server_config(pair, client_cas, client_auth);
    config.alpn_protocols.push(b"http/1.0".to_vec());
    Ok(Arc::new(config))
}
