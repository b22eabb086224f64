//! How every port verifies its clients.

use std::sync::Arc;

use rustls::ServerConfig;
use rustls::pki_types::CertificateDer;
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};

use crate::options::ClientAuth;
use crate::reload::provider;
use crate::verifier::Verifier;

/// Offers HTTP/2 and HTTP/1.1. Without `client_cas`, no certificate is requested.
pub(crate) fn server_config(
    pair: CertifiedKey,
    client_cas: Option<Vec<CertificateDer<'static>>>,
    client_auth: ClientAuth,
) -> ServerConfig {
    let verifies_clients = client_cas.is_some();
    let builder = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("AWS-LC supports TLS 1.2 and 1.3");
    let builder = match client_cas.map(Verifier::new) {
        Some(mut verifier) => {
            verifier.is_mandatory = client_auth == ClientAuth::Require;
            builder.with_client_cert_verifier(Arc::new(verifier))
        }
        None => builder.with_no_client_auth(),
    };
    let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(pair)));
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    if verifies_clients {
        // A resumed session is not verified again, although its certificate may have expired.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
    }
    config
}
