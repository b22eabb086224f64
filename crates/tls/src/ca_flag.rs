//! Accepts a server's certificate that a CA has issued with the CA flag.
//!
//! `openssl req -x509 -CA` sets the flag by default, and Go and OpenSSL ignore it in a server's
//! certificate. webpki rejects it and has no option for that. So such a certificate is verified
//! like those of clients, in `lenient`.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use webpki::KeyUsage;

use crate::lenient::verify_path;
use crate::reload::provider;

/// webpki's verifier, with that exception.
#[derive(Debug)]
pub(crate) struct CaFlagIgnored {
    strict: Arc<WebPkiServerVerifier>,
    roots: Arc<RootCertStore>,
}

impl CaFlagIgnored {
    /// `None` without CAs.
    pub(crate) fn verifier(roots: RootCertStore) -> Option<Arc<dyn ServerCertVerifier>> {
        let roots = Arc::new(roots);
        let builder = WebPkiServerVerifier::builder_with_provider(Arc::clone(&roots), provider());
        Some(Arc::new(Self { strict: builder.build().ok()?, roots }))
    }
}

impl ServerCertVerifier for CaFlagIgnored {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let strict = &self.strict;
        match strict.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now)
        {
            Err(Error::InvalidCertificate(CertificateError::Other(reason)))
                if reason.0.downcast_ref() == Some(&webpki::Error::CaUsedAsEndEntity) =>
            {
                verify_path(end_entity, intermediates, &self.roots, now, KeyUsage::server_auth())?;
                verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)?;
                Ok(ServerCertVerified::assertion())
            }
            result => result,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.strict.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.strict.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.strict.supported_verify_schemes()
    }
}
