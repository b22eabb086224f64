//! TLS for an HTTP listener whose owner reads and validates the files.

use std::sync::Arc;

use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::server::NoServerSessionStorage;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{RootCertStore, ServerConfig};

use crate::keys::SUPPORTED_KEYS;
use crate::lenient::LenientVerifier;
use crate::listed::Listed;
use crate::options::ClientAuth;
use crate::reload::provider;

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
    let builder = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("AWS-LC supports TLS 1.2 and 1.3");
    let verifier = client_verifier(cas, client_auth);
    let verifies_clients = verifier.is_some();
    let builder = match verifier {
        Some(verifier) => builder.with_client_cert_verifier(Arc::new(verifier)),
        None => builder.with_no_client_auth(),
    };
    let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(pair)));
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec(), b"http/1.0".to_vec()];
    if verifies_clients {
        // A resumed session is not verified again, although its certificate may have expired.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
    }
    Ok(Arc::new(config))
}

fn client_verifier(
    cas: Vec<Vec<u8>>,
    client_auth: ClientAuth,
) -> Option<Listed<dyn ClientCertVerifier>> {
    if client_auth == ClientAuth::None || cas.is_empty() {
        return None;
    }
    let cas: Vec<_> = cas.into_iter().map(CertificateDer::from).collect();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(cas.iter().cloned());
    let is_mandatory = client_auth == ClientAuth::Require;
    Listed::<dyn ClientCertVerifier>::new((roots, cas), move |roots| {
        Some(Arc::new(LenientVerifier::new(roots, is_mandatory)))
    })
}
