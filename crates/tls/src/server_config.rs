//! How every port verifies its clients.

use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::server::NoServerSessionStorage;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{RootCertStore, ServerConfig};

use crate::lenient::LenientVerifier;
use crate::listed::Listed;
use crate::options::ClientAuth;
use crate::reload::provider;

/// Offers HTTP/2 and HTTP/1.1. Without `client_cas`, no certificate is requested.
pub(crate) fn server_config(
    pair: CertifiedKey,
    client_cas: Option<(RootCertStore, Vec<CertificateDer<'static>>)>,
    client_auth: ClientAuth,
) -> ServerConfig {
    let is_mandatory = client_auth == ClientAuth::Require;
    let verifier = client_cas.and_then(|cas| {
        Listed::<dyn ClientCertVerifier>::new(cas, move |roots| {
            Some(Arc::new(LenientVerifier::new(roots, is_mandatory)))
        })
    });
    let verifies_clients = verifier.is_some();
    let builder = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("AWS-LC supports TLS 1.2 and 1.3");
    let builder = match verifier {
        Some(verifier) => builder.with_client_cert_verifier(Arc::new(verifier)),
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
