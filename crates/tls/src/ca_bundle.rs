//! The CAs that may have issued the other side's certificate.
//!
//! webpki accepts every certificate in the list as a CA, also an expired one or one without
//! the CA flag. A client whose own certificate is in the list could then issue certificates for
//! others. Here a CA must be valid and have the CA flag, as in Go's TLS library, which etcd
//! and its clients use.

use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;

use rustls::RootCertStore;
use rustls::pki_types::{CertificateDer, UnixTime};
use x509_cert::certificate::{CertificateInner, Raw, Version};
use x509_cert::der::Decode;
use x509_cert::ext::pkix::{BasicConstraints, KeyUsage};

/// Makes a verifier that trusts certificates issued by these CAs; `None` without any.
type Make<V> = Box<dyn Fn(RootCertStore) -> Option<Arc<V>> + Send + Sync>;

/// Makes verifiers that trust certificates issued by a valid CA.
pub(crate) struct CaBundle<V: ?Sized> {
    all: Vec<CaCertificate>,
    make: Make<V>,
    /// The verifier for all CAs, for the common case that all are valid.
    of_all: Option<Arc<V>>,
}

struct CaCertificate {
    certificate: CertificateDer<'static>,
    /// In seconds since the epoch.
    valid: RangeInclusive<u64>,
}

impl<V: ?Sized> CaBundle<V> {
    /// Selects the certificates that belong to CAs.
    pub(crate) fn among(certificates: &[CertificateDer<'static>], make: Make<V>) -> Self {
        let all: Vec<_> = certificates.iter().filter_map(CaCertificate::read).collect();
        let of_all = make(store(&all));
        Self { all, make, of_all }
    }

    /// The verifier for the CAs that are valid at this time.
    pub(crate) fn at(&self, now: UnixTime) -> Option<Arc<V>> {
        let is_valid = |ca: &&CaCertificate| ca.valid.contains(&now.as_secs());
        if self.all.iter().all(|ca| is_valid(&ca)) {
            return self.of_all.clone();
        }
        (self.make)(store(self.all.iter().filter(is_valid)))
    }
}

impl<V: ?Sized> fmt::Debug for CaBundle<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CaBundle").field("count", &self.all.len()).finish_non_exhaustive()
    }
}

impl CaCertificate {
    /// `None` if it may not issue certificates. Versions before 3 have no CA flag: they may.
    fn read(der: &CertificateDer<'static>) -> Option<Self> {
        let read = CertificateInner::<Raw>::from_der(der).ok()?;
        let read = read.tbs_certificate();
        let is_ca = match read.get_extension::<BasicConstraints>().ok()? {
            Some((_, constraints)) => constraints.ca,
            None => read.version() != Version::V3,
        };
        let usage = read.get_extension::<KeyUsage>().ok()?;
        let signs = usage.is_none_or(|(_, usage)| usage.key_cert_sign());
        let validity = read.validity();
        let valid = validity.not_before.to_unix_duration().as_secs()
            ..=validity.not_after.to_unix_duration().as_secs();
        (is_ca && signs).then(|| Self { certificate: der.clone(), valid })
    }
}

fn store<'a>(cas: impl IntoIterator<Item = &'a CaCertificate>) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    // All of them can be parsed: `Contents::cas` checked that.
    roots.add_parsable_certificates(cas.into_iter().map(|ca| ca.certificate.clone()));
    roots
}
