//! Trusts a client or server whose own certificate is in the CA file.
//!
//! A self-signed certificate, as `openssl req -x509` makes it, has the CA flag, and clients and
//! servers also use it as their own. Go's TLS library, which etcd and its clients use, trusts every
//! certificate in the list if its dates and purposes fit. webpki never accepts a CA's
//! certificate from a client or server. The handshake still proves possession of the key.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};
use x509_cert::der::oid::ObjectIdentifier;

use crate::ca_bundle::{CaBundle, Purposes};

/// The purposes of a certificate (RFC 5280, section 4.2.1.12).
const SERVER: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.3.1");
const CLIENT: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.3.2");

/// Trusts the certificates in the CA file, and the certificates that they issued.
#[derive(Debug)]
pub(crate) struct Listed<V: ?Sized> {
    certificates: Vec<CertificateDer<'static>>,
    /// Treats all of them as CAs. Checks the dates and purposes of a certificate in the list.
    other: Arc<V>,
    cas: CaBundle<V>,
}

impl<V: ?Sized> Listed<V> {
    /// `make` makes a verifier for CAs, and returns `None` without any, as this does.
    pub(crate) fn new(
        (roots, certificates): (RootCertStore, Vec<CertificateDer<'static>>),
        make: impl Fn(RootCertStore) -> Option<Arc<V>> + Send + Sync + 'static,
    ) -> Option<Self> {
        let other = make(roots)?;
        let cas = CaBundle::among(&certificates, Box::new(make));
        Some(Self { certificates, other, cas })
    }

    fn verify<T>(
        &self,
        (shown, intermediates): (&CertificateDer<'_>, &[CertificateDer<'_>]),
        purpose_and_time: (ObjectIdentifier, UnixTime),
        verify: impl Fn(&V, &[CertificateDer<'_>]) -> Result<T, Error>,
    ) -> Result<T, Error> {
        if self.certificates.contains(shown) {
            return verify(&self.other, intermediates);
        }
        self.cas.verify(intermediates, purpose_and_time, verify)
    }

    /// Whether a certificate in the list was rejected only because of its issuer, its CA flag, or
    /// the purpose "any". webpki checks dates first.
    fn holds(&self, shown: &CertificateDer<'_>, purpose: ObjectIdentifier, error: &Error) -> bool {
        is_stricter_than_go(error)
            && self.certificates.contains(shown)
            && Purposes::of(shown).is_some_and(|purposes| purposes.allow(purpose))
    }
}

fn is_stricter_than_go(error: &Error) -> bool {
    match error {
        Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::InvalidPurpose,
        ) => true,
        Error::InvalidCertificate(CertificateError::Other(reason)) => {
            reason.0.downcast_ref() == Some(&webpki::Error::CaUsedAsEndEntity)
        }
        _ => false,
    }
}

impl ClientCertVerifier for Listed<dyn ClientCertVerifier> {
    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let result = self.verify((end_entity, intermediates), (CLIENT, now), |verifier, chain| {
            verifier.verify_client_cert(end_entity, chain, now)
        });
        result.or_else(|error| {
            if self.holds(end_entity, CLIENT, &error) {
                return Ok(ClientCertVerified::assertion());
            }
            Err(error)
        })
    }

    fn offer_client_auth(&self) -> bool {
        self.other.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.other.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.other.root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.other.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.other.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.other.supported_verify_schemes()
    }
}

impl ServerCertVerifier for Listed<dyn ServerCertVerifier> {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let result = self.verify((end_entity, intermediates), (SERVER, now), |verifier, chain| {
            verifier.verify_server_cert(end_entity, chain, server_name, ocsp_response, now)
        });
        result.or_else(|error| {
            if !self.holds(end_entity, SERVER, &error) {
                return Err(error);
            }
            verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)?;
            Ok(ServerCertVerified::assertion())
        })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.other.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.other.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.other.supported_verify_schemes()
    }
}
