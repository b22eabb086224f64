//! The CAs that may have issued the other side's certificate.
//!
//! webpki accepts every certificate in the list as a CA, also an expired one or one without
//! the CA flag. A client whose own certificate is in the list could then issue certificates for
//! others. Here a CA must be valid and have the CA flag, as in Go's TLS library, which etcd
//! and its clients use. webpki also ignores the path length and purposes of these CAs, and the key
//! usage of intermediate ones. A client with the CA flag could then issue certificates too.

use std::ops::RangeInclusive;

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, Error, RootCertStore};
use x509_cert::certificate::{CertificateInner, Raw, Version};
use x509_cert::der::Decode;
use x509_cert::der::oid::ObjectIdentifier;
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage, KeyUsage};

const ANY_PURPOSE: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.29.37.0");
/// webpki builds paths of up to six.
const INTERMEDIATES_MAX: usize = 8;

#[derive(Debug)]
pub(crate) struct CaBundle {
    all: Vec<CaCertificate>,
    /// For the common case that all are usable.
    all_roots: RootCertStore,
}

#[derive(Debug)]
struct CaCertificate {
    certificate: CertificateDer<'static>,
    /// In seconds since the epoch.
    valid: RangeInclusive<u64>,
    intermediates_max: Option<u8>,
    purposes: Purposes,
}

/// The extended key usages of a certificate. Without any, it is for all purposes.
#[derive(Debug)]
pub(crate) struct Purposes(Option<ExtendedKeyUsage>);

impl Purposes {
    pub(crate) fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        let certificate = CertificateInner::<Raw>::from_der(certificate).ok()?;
        let extension = certificate.tbs_certificate().get_extension().ok()?;
        Some(Self(extension.map(|(_, usages)| usages)))
    }

    pub(crate) fn allow(&self, purpose: ObjectIdentifier) -> bool {
        let matches = |usage| [ANY_PURPOSE, purpose].contains(usage);
        self.0.as_ref().is_none_or(|usages| usages.0.iter().any(matches))
    }
}

impl CaBundle {
    /// Selects the certificates that belong to CAs.
    pub(crate) fn among(certificates: &[CertificateDer<'static>]) -> Self {
        let all: Vec<_> = certificates.iter().filter_map(CaCertificate::read).collect();
        Self { all_roots: store(&all), all }
    }

    /// Calls `verify` with valid CAs and the intermediate certificates that they allow.
    ///
    /// Peers also send certificates that the path does not need, so shorter chains are tried first.
    pub(crate) fn verify(
        &self,
        intermediates: &[CertificateDer<'_>],
        (purpose, now): (ObjectIdentifier, UnixTime),
        verify: impl Fn(&RootCertStore, &[CertificateDer<'_>]) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let issuers: Vec<_> = (intermediates.iter().take(INTERMEDIATES_MAX))
            .filter_map(|der| Some(CaCertificate::read(der)?.certificate))
            .collect();
        let mut outcome = Err(CertificateError::UnknownIssuer.into());
        for chain in (0..=issuers.len()).filter_map(|length| issuers.get(..length)) {
            let is_usable = |ca: &&CaCertificate| {
                ca.valid.contains(&now.as_secs())
                    && ca.intermediates_max.is_none_or(|max| chain.len() <= max.into())
                    && ca.purposes.allow(purpose)
            };
            let roots = if self.all.iter().all(|ca| is_usable(&ca)) {
                &self.all_roots
            } else {
                &store(self.all.iter().filter(is_usable))
            };
            if roots.is_empty() {
                break;
            }
            outcome = verify(roots, chain);
            if outcome.is_ok() {
                break;
            }
        }
        outcome
    }
}

impl CaCertificate {
    /// `None` if it may not issue certificates. Versions before 3 have no CA flag: they may.
    fn read(der: &CertificateDer<'_>) -> Option<Self> {
        let read = CertificateInner::<Raw>::from_der(der).ok()?;
        let read = read.tbs_certificate();
        let (is_ca, intermediates_max) = match read.get_extension::<BasicConstraints>().ok()? {
            Some((_, constraints)) => (constraints.ca, constraints.path_len_constraint),
            None => (read.version() != Version::V3, None),
        };
        let usage = read.get_extension::<KeyUsage>().ok()?;
        let signs = usage.is_none_or(|(_, usage)| usage.key_cert_sign());
        let validity = read.validity();
        let valid = validity.not_before.to_unix_duration().as_secs()
            ..=validity.not_after.to_unix_duration().as_secs();
        let (certificate, purposes) = (der.clone().into_owned(), Purposes::of(der)?);
        (is_ca && signs).then_some(Self { certificate, valid, intermediates_max, purposes })
    }
}

fn store<'a>(cas: impl IntoIterator<Item = &'a CaCertificate>) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(cas.into_iter().map(|ca| ca.certificate.clone()));
    roots
}
