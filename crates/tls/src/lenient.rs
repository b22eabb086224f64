//! Verifies certificates, including two forms that OpenSSL and Go accept and webpki does not.
//!
//! `openssl x509 -req` before OpenSSL 3.2 issues certificates of X.509 version 1, and
//! `openssl req -x509 -CA` sets the CA flag. So webpki gets a copy of the peer's certificate with
//! version 3 and without basic constraints, and the issuer's signature is checked on the original.
//! Every other rule, and the whole path to the CA, remains webpki's.

use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm, UnixTime,
};
use rustls::{CertificateError, RootCertStore};
use webpki::{EndEntityCert, KeyUsage};
use x509_cert::der::{self, Any, Decode, Encode, Tagged};

use crate::reload::provider;

/// The field `version` with the value for version 3, in DER (RFC 5280, 4.1).
const VERSION_3: &[u8] = &[0xa0, 3, 2, 1, 2];
/// The first byte of the field `extensions`.
const EXTENSIONS_TAG: u8 = 0xa3;
/// The object identifier 2.5.29.19, in DER.
const BASIC_CONSTRAINTS: &[u8] = &[6, 3, 0x55, 0x1d, 0x13];

/// Verifies that one of `roots` has issued a certificate, whatever its version and CA flag.
pub(crate) fn verify_path(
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
pub(crate) struct Normalized {
    pub(crate) certificate: CertificateDer<'static>,
    /// The signed part of the copy, and of the original.
    contents: Vec<u8>,
    original_contents: Vec<u8>,
}

impl Normalized {
    pub(crate) fn new(original: &[u8]) -> Result<Self, CertificateError> {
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
