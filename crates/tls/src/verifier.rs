//! Decides whether to trust the other side's certificate, for all listeners and clients.
//!
//! As in Go's TLS library, which etcd and its clients use, a certificate is trusted if a CA of the
//! CA file has issued it, or if it is in that file itself, such as a self-signed one. The handshake
//! still proves possession of the key.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};
use webpki::KeyUsage;
use x509_cert::der::oid::ObjectIdentifier;

use crate::ca_bundle::{CaBundle, Purposes};
use crate::lenient::{Normalized, verify_path};
use crate::reload::provider;
use crate::server_name::has_common_name;

/// The purposes of a certificate (RFC 5280, section 4.2.1.12).
const SERVER: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.3.1");
const CLIENT: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.3.2");
/// Java rejects a handshake message above 32 KiB. Without hints, a client may send any certificate.
const HINTS_BYTES_MAX: usize = 16 * 1024;

/// What a client verifies of a server's certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerCheck {
    /// Nothing: the connection is encrypted, but the server may be anyone.
    Nothing,
    /// That a trusted CA has issued it.
    Issuer,
    /// Also that it is valid for the server's name.
    Name,
}

#[derive(Debug)]
pub(crate) struct Verifier {
    listed: Vec<CertificateDer<'static>>,
    cas: CaBundle,
    /// The names of the CAs, by which a client chooses one of its certificates.
    hints: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
    /// Whether a client must present a certificate.
    pub(crate) is_mandatory: bool,
    /// Whether a server's name may be its common name.
    pub(crate) accepts_common_name: bool,
    pub(crate) server_check: ServerCheck,
}

impl Verifier {
    /// Trusts the certificates of a CA file, and those that they issued.
    pub(crate) fn new(listed: Vec<CertificateDer<'static>>) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(listed.iter().cloned());
        let mut hints = roots.subjects();
        if hints.iter().map(|name| name.as_ref().len()).sum::<usize>() > HINTS_BYTES_MAX {
            hints.clear();
        }
        let cas = CaBundle::among(&listed);
        let algorithms = provider().signature_verification_algorithms;
        Self {
            listed,
            cas,
            hints,
            algorithms,
            is_mandatory: true,
            accepts_common_name: false,
            server_check: ServerCheck::Name,
        }
    }

    /// Calls `verify_name` with the CAs and the intermediate certificates of a valid path.
    fn verify(
        &self,
        (leaf, intermediates): (&CertificateDer<'_>, &[CertificateDer<'_>]),
        (purpose, usage): (ObjectIdentifier, KeyUsage),
        now: UnixTime,
        verify_name: impl Fn(&RootCertStore, &[CertificateDer<'_>]) -> Result<(), Error>,
    ) -> Result<(), Error> {
        if !self.listed.contains(leaf) {
            return self.cas.verify(intermediates, (purpose, now), |roots, chain| {
                verify_path(leaf, chain, roots, now, usage)?;
                verify_name(roots, chain)
            });
        }
        // It needs no issuer. webpki checks the dates first, and does not know the purpose "any".
        let no_roots = RootCertStore::empty();
        match verify_path(leaf, &[], &no_roots, now, usage) {
            Ok(()) | Err(CertificateError::UnknownIssuer) => {}
            Err(CertificateError::InvalidPurpose)
                if Purposes::of(leaf).is_some_and(|purposes| purposes.allow(purpose)) => {}
            Err(error) => return Err(error.into()),
        }
        verify_name(&no_roots, &[])
    }
}

impl ClientCertVerifier for Verifier {
    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let purpose = (CLIENT, KeyUsage::client_auth());
        self.verify((end_entity, intermediates), purpose, now, |_, _| Ok(()))?;
        Ok(ClientCertVerified::assertion())
    }

    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let leaf = Normalized::new(certificate)?;
        verify_tls12_signature(message, &leaf.certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let leaf = Normalized::new(certificate)?;
        verify_tls13_signature(message, &leaf.certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.server_check == ServerCheck::Nothing {
            return Ok(ServerCertVerified::assertion());
        }
        let leaf = Normalized::new(end_entity)?.certificate;
        let purpose = (SERVER, KeyUsage::server_auth());
        self.verify((end_entity, intermediates), purpose, now, |roots, chain| {
            if self.server_check == ServerCheck::Issuer
                || self.accepts_common_name && has_common_name(&leaf, server_name, roots, chain)
            {
                return Ok(());
            }
            verify_server_name(&ParsedCertificate::try_from(&leaf)?, server_name)
        })?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        ClientCertVerifier::verify_tls12_signature(self, message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        ClientCertVerifier::verify_tls13_signature(self, message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
