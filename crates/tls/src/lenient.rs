//! Verifies certificates, including two forms that OpenSSL and Go accept and webpki does not.
//!
//! `openssl x509 -req` before OpenSSL 3.2 issues certificates of X.509 version 1, and
//! `openssl req -x509 -CA` sets the CA flag. So webpki gets a copy of the peer's certificate with
//! version 3 and without basic constraints, and the issuer's signature is checked on the original.
//! Every other rule, and the whole path to the CA, remains webpki's.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, ServerName,
    SignatureVerificationAlgorithm, UnixTime,
};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};
use webpki::{EndEntityCert, KeyUsage};
use x509_cert::der::{self, Any, Decode, Encode, Tagged};

use crate::reload::provider;
use crate::server_name::verify_name;

/// The field `version` with the value for version 3, in DER (RFC 5280, 4.1).
const VERSION_3: &[u8] = &[0xa0, 3, 2, 1, 2];
/// The first byte of the field `extensions`.
const EXTENSIONS_TAG: u8 = 0xa3;
/// The object identifier 2.5.29.19, in DER.
const BASIC_CONSTRAINTS: &[u8] = &[6, 3, 0x55, 0x1d, 0x13];
/// Java rejects a handshake message above 32 KiB. Without hints, a client may send any certificate.
const HINTS_BYTES_MAX: usize = 16 * 1024;

#[derive(Debug)]
pub(crate) struct LenientVerifier {
    roots: RootCertStore,
    /// The names of the CAs, by which a client chooses one of its certificates.
    hints: Vec<DistinguishedName>,
    /// Whether a client must present a certificate.
    is_mandatory: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl LenientVerifier {
    pub(crate) fn new(roots: RootCertStore, is_mandatory: bool) -> Self {
        let mut hints = roots.subjects();
        if hints.iter().map(|name| name.as_ref().len()).sum::<usize>() > HINTS_BYTES_MAX {
            hints.clear();
        }
        let algorithms = provider().signature_verification_algorithms;
        Self { roots, hints, is_mandatory, algorithms }
    }
}

impl ClientCertVerifier for LenientVerifier {
    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        verify_path(end_entity, intermediates, &self.roots, now, KeyUsage::client_auth())?;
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

impl ServerCertVerifier for LenientVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        verify_path(end_entity, intermediates, &self.roots, now, KeyUsage::server_auth())?;
        let leaf = Normalized::new(end_entity)?;
        verify_name(&leaf.certificate, server_name, &self.roots, intermediates)?;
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

/// Verifies that one of `roots` has issued a certificate, whatever its version and CA flag.
fn verify_path(
    end_entity: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    roots: &RootCertStore,
    now: UnixTime,
    usage: KeyUsage,
) -> Result<(), CertificateError> {
    let leaf = &Normalized::new(end_entity)?;
    let supported = provider().signature_verification_algorithms.all;
    let on_original: Vec<_> =
        supported.iter().map(|&algorithm| OnOriginal { algorithm, leaf }).collect();
    let algorithms: Vec<_> = on_original.iter().map(|algorithm| algorithm as _).collect();
    EndEntityCert::try_from(&leaf.certificate)
        .map_err(|_| CertificateError::BadEncoding)?
        .verify_for_usage(&algorithms, &roots.roots, intermediates, now, usage, None, None)
        .map(drop)
        .map_err(|error| reason(&error))
}

/// Selects the alert for the peer.
fn reason(error: &webpki::Error) -> CertificateError {
    match error {
        &webpki::Error::CertExpired { time, not_after } => {
            CertificateError::ExpiredContext { time, not_after }
        }
        &webpki::Error::CertNotValidYet { time, not_before } => {
            CertificateError::NotValidYetContext { time, not_before }
        }
        webpki::Error::UnknownIssuer => CertificateError::UnknownIssuer,
        webpki::Error::InvalidSignatureForPublicKey => CertificateError::BadSignature,
        webpki::Error::RequiredEkuNotFoundContext(_) => CertificateError::InvalidPurpose,
        _ => CertificateError::Other(rustls::OtherError(std::sync::Arc::new(error.clone()))),
    }
}

/// A copy of a certificate with version 3 and without basic constraints.
#[derive(Debug)]
struct Normalized {
    certificate: CertificateDer<'static>,
    /// The signed part of the copy, and of the original.
    contents: Vec<u8>,
    original_contents: Vec<u8>,
}

impl Normalized {
    fn new(original: &[u8]) -> Result<Self, CertificateError> {
        Self::parse(original).map_err(|_| CertificateError::BadEncoding)
    }

    fn parse(original: &[u8]) -> der::Result<Self> {
        let mut parts = Vec::<Any>::from_der(original)?;
        let signed = parts.first_mut().ok_or(der::ErrorKind::Failed)?;
        let original_contents = signed.to_der()?;
        let mut fields = Vec::<Any>::from_der(&original_contents)?;
        let version = Any::from_der(VERSION_3)?;
        fields.retain(|field| field.tag() != version.tag());
        fields.insert(0, version);
        let is_extensions = |field: &mut Any| {
            field.to_der().is_ok_and(|bytes| bytes.first() == Some(&EXTENSIONS_TAG))
        };
        if let Some(field) = fields.pop_if(is_extensions) {
            let mut extensions = Vec::<Any>::from_der(field.value())?;
            extensions.retain(|extension| !extension.value().starts_with(BASIC_CONSTRAINTS));
            if !extensions.is_empty() {
                fields.push(Any::new(field.tag(), extensions.to_der()?)?);
            }
        }
        let contents = fields.to_der()?;
        *signed = Any::from_der(&contents)?;
        Ok(Self { certificate: parts.to_der()?.into(), contents, original_contents })
    }
}

/// An algorithm that checks the original certificate when it is asked about the copy.
#[derive(Debug)]
struct OnOriginal<'a> {
    algorithm: &'static dyn SignatureVerificationAlgorithm,
    leaf: &'a Normalized,
}

impl SignatureVerificationAlgorithm for OnOriginal<'_> {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let Normalized { contents, original_contents, .. } = self.leaf;
        let message = if message == contents { original_contents } else { message };
        self.algorithm.verify_signature(public_key, message, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}
