//! Detects keys of an unsupported kind, to report them differently from a key of another certificate.

use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_cert::certificate::{CertificateInner, Raw};
use x509_cert::der::Decode;
use x509_cert::der::asn1::{AnyRef, ObjectIdentifier};

use crate::options::{TlsError, TlsFiles};
use crate::reload::provider;

pub(crate) const SUPPORTED_KEYS: &str = "supported are keys on the curves P-256, P-384 and \
    P-521, Ed25519 keys, and RSA keys with 2048 to 8192 bits";

/// Object identifiers (RFC 5480, RFC 8017 and SEC 2).
const ELLIPTIC: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.2.1");
const RSA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.1");
const CURVES: &[(ObjectIdentifier, &str)] = &[
    (ObjectIdentifier::new_unwrap("1.2.840.10045.3.1.7"), "P-256"),
    (ObjectIdentifier::new_unwrap("1.3.132.0.34"), "P-384"),
    (ObjectIdentifier::new_unwrap("1.3.132.0.35"), "P-521"),
    (ObjectIdentifier::new_unwrap("1.3.132.0.10"), "secp256k1"),
    (ObjectIdentifier::new_unwrap("1.3.132.0.33"), "P-224"),
];

/// Rejects a key of an unsupported kind.
pub(crate) fn check_usable(
    files: &TlsFiles,
    chain: &[CertificateDer<'_>],
    key: &PrivateKeyDer<'static>,
) -> Result<(), TlsError> {
    let loaded = provider().key_provider.load_private_key(key.clone_key());
    loaded.map(drop).map_err(|_unknown| TlsError::UnusableKey {
        key_file: files.key_file.clone(),
        kind: describe_key(chain),
    })
}

/// Completes "the key is", for the key of a chain's first certificate.
pub(crate) fn describe_key(chain: &[CertificateDer<'_>]) -> String {
    chain.first().and_then(|leaf| kind_of(leaf)).unwrap_or("of an unknown kind".to_owned())
}

/// The kind of a key, from its certificate: key files have a different format for each kind.
fn kind_of(certificate: &CertificateDer<'_>) -> Option<String> {
    let certificate = CertificateInner::<Raw>::from_der(certificate).ok()?;
    let algorithm = &certificate.tbs_certificate().subject_public_key_info().algorithm;
    if algorithm.oid == RSA {
        return Some("an RSA key of an unsupported length, or damaged".to_owned());
    }
    if algorithm.oid != ELLIPTIC {
        return None;
    }
    let parameters = algorithm.parameters.as_ref().map(AnyRef::from)?;
    let curve: ObjectIdentifier = parameters.decode_as().ok()?;
    let known = CURVES.iter().find(|(known, _)| *known == curve);
    Some(match known {
        Some((_, name)) => format!("on the curve {name}"),
        None => format!("on the curve {curve}"),
    })
}
