//! TLS for connections to servers that others operate, such as an existing etcd.
//!
//! Unlike [`crate::ClientTls`], it needs no client certificate, takes the contents of files that
//! its owner reloads, and accepts a certificate with only a common name.

use std::io;
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, Error, InconsistentKeys, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::files::{parse_certificates, reason};
use crate::keys::{SUPPORTED_KEYS, describe_key};
use crate::reload::provider;
use crate::socket::Socket;
use crate::verifier::{ServerCheck, Verifier};

/// Starts TLS on outgoing connections, for HTTP/2.
#[derive(Clone)]
pub struct Connector(TlsConnector);

/// A client's certificate chain and key, in PEM format.
#[derive(Clone, Copy)]
pub struct PemKeyPair<'a> {
    pub chain: &'a [u8],
    pub key: &'a [u8],
}

/// Which input cannot be used, and why.
#[derive(Debug)]
pub enum UnusablePem {
    Cas(String),
    Chain(String),
    Key(String),
}

impl Connector {
    /// Trusts the certificates in `cas`, and presents `pair` to a server that requests one.
    pub fn new(cas: &[u8], pair: Option<PemKeyPair<'_>>) -> Result<Self, UnusablePem> {
        let config = config(verifier(cas).map_err(UnusablePem::Cas)?, pair, b"h2")?;
        Ok(Self(TlsConnector::from(Arc::new(config))))
    }

    /// Starts TLS on a connection. The server's certificate must be valid for `host`, a name or an
    /// address. Has no timeout.
    pub async fn connect(&self, host: &str, stream: TcpStream) -> io::Result<Socket> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        Ok(Socket::Tls(Box::new(self.0.connect(name, stream).await?.into())))
    }
}

/// The configuration for a PostgreSQL driver, which starts TLS itself. `cas` may be empty if nothing
/// is verified.
pub fn postgres_config(
    check: ServerCheck,
    cas: &[u8],
    pair: Option<PemKeyPair<'_>>,
) -> Result<ClientConfig, UnusablePem> {
    let mut verifier = match check {
        ServerCheck::Nothing => Verifier::new(Vec::new()),
        ServerCheck::Issuer | ServerCheck::Name => verifier(cas).map_err(UnusablePem::Cas)?,
    };
    verifier.server_check = check;
    config(verifier, pair, b"postgresql")
}

fn config(
    verifier: Verifier,
    pair: Option<PemKeyPair<'_>>,
    protocol: &[u8],
) -> Result<ClientConfig, UnusablePem> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| UnusablePem::Cas(error.to_string()))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match pair.map(certified_key).transpose()? {
        Some(key) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![protocol.to_vec()];
    // Connections are rare, and each one should check both certificates.
    config.resumption = Resumption::disabled();
    Ok(config)
}

fn verifier(pem: &[u8]) -> Result<Verifier, String> {
    let certificates = parse_certificates(pem)?;
    let mut roots = RootCertStore::empty();
    // A system's bundle can contain some that cannot be parsed.
    roots.add_parsable_certificates(certificates.iter().cloned());
    if roots.is_empty() {
        return Err("it contains no valid certificate".to_owned());
    }
    let mut verifier = Verifier::new(certificates);
    verifier.accepts_common_name = true;
    Ok(verifier)
}

fn certified_key(pair: PemKeyPair<'_>) -> Result<CertifiedKey, UnusablePem> {
    let chain: Vec<CertificateDer<'_>> =
        parse_certificates(pair.chain).map_err(UnusablePem::Chain)?;
    let key = PrivateKeyDer::from_pem_slice(pair.key)
        .map_err(|error| UnusablePem::Key(reason(&error)))?;
    let key = provider().key_provider.load_private_key(key).map_err(|_unknown| {
        UnusablePem::Key(format!("the key is {}; {SUPPORTED_KEYS}", describe_key(&chain)))
    })?;
    let certified = CertifiedKey::new(chain, key);
    // Other errors are for the server to find. webpki cannot parse certificates of version 1, which
    // `openssl x509 -req` makes and etcd accepts.
    if certified.keys_match() == Err(Error::InconsistentKeys(InconsistentKeys::KeyMismatch)) {
        return Err(UnusablePem::Key("the key does not belong to the certificate".to_owned()));
    }
    Ok(certified)
}
