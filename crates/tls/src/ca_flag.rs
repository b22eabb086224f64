//! Accepts a server's certificate that a CA has issued with the CA flag.
//!
//! `openssl req -x509 -CA` sets the flag by default, and Go and OpenSSL ignore it in a server's
//! certificate. webpki rejects it and has no option for that. So webpki gets a copy without the
//! flag, and the issuer's signature is checked against the original. All its other checks apply.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, ServerName,
    SignatureVerificationAlgorithm, UnixTime,
};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use webpki::{EndEntityCert, KeyUsage};

use crate::reload::provider;

/// The object identifier of the extension `basicConstraints` (RFC 5280, section 4.2.1.9), in DER.
const BASIC_CONSTRAINTS: &[u8] = &[0x06, 0x03, 0x55, 0x1d, 0x13];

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

    fn is_valid_without_flag(
        &self,
        original: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> bool {
        let Some(copy) = without_ca_flag(original) else { return false };
        let Ok(certificate) = EndEntityCert::try_from(&copy) else { return false };
        let algorithms: Vec<_> = (provider().signature_verification_algorithms.all.iter())
            .map(|&algorithm| OverOriginal { algorithm, original, copy: &copy })
            .collect();
        let algorithms: Vec<_> = algorithms.iter().map(|algorithm| algorithm as _).collect();
        let (roots, usage) = (&self.roots.roots, KeyUsage::server_auth());
        certificate
            .verify_for_usage(&algorithms, roots, intermediates, now, usage, None, None)
            .is_ok()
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
                if !self.is_valid_without_flag(end_entity, intermediates, now) {
                    return Err(CertificateError::UnknownIssuer.into());
                }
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

/// A copy of the same length, in which `cA` is FALSE.
fn without_ca_flag(certificate: &CertificateDer<'_>) -> Option<CertificateDer<'static>> {
    let mut copy = certificate.to_vec();
    let identifier = BASIC_CONSTRAINTS.len();
    let start = copy.windows(identifier).position(|bytes| bytes == BASIC_CONSTRAINTS)?;
    // `critical` is optional. Then come an OCTET STRING and a SEQUENCE that begins with `cA`.
    let ([0x01, 0x01, _, value @ ..] | value) = copy.get_mut(start + identifier..)?;
    let [0x04, _, 0x30, _, 0x01, 0x01, flag, ..] = value else { return None };
    *flag = 0;
    Some(copy.into())
}

/// Verifies a signature of the copy against the original, and other signatures as they are.
#[derive(Debug)]
struct OverOriginal<'a> {
    algorithm: &'a dyn SignatureVerificationAlgorithm,
    original: &'a [u8],
    copy: &'a [u8],
}

impl SignatureVerificationAlgorithm for OverOriginal<'_> {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        // webpki passes the signed part of a certificate as a slice of it.
        let message = if self.copy.as_ptr_range().contains(&message.as_ptr()) {
            let start = message.as_ptr().addr() - self.copy.as_ptr().addr();
            self.original.get(start..start + message.len()).ok_or(InvalidSignature)?
        } else {
            message
        };
        self.algorithm.verify_signature(public_key, message, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}
