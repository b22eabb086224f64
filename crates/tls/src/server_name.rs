//! Finds a server's name in the common name of its certificate, as OpenSSL does.

use rustls::RootCertStore;
use rustls::pki_types::{CertificateDer, ServerName};
use x509_cert::certificate::{CertificateInner, Raw};
use x509_cert::der::Decode;
use x509_cert::der::oid::AssociatedOid;
use x509_cert::ext::pkix::{NameConstraints, SubjectAltName};

use crate::client_name::ClientName;

/// Whether a DNS name is the common name of a certificate without subject alternative names.
///
/// webpki does not apply name constraints to a common name, so it does not count if a CA has any.
pub(crate) fn has_common_name(
    certificate: &CertificateDer<'_>,
    name: &ServerName<'_>,
    roots: &RootCertStore,
    intermediates: &[CertificateDer<'_>],
) -> bool {
    let ServerName::DnsName(name) = name else { return false };
    lacks::<SubjectAltName>(certificate)
        && intermediates.iter().all(lacks::<NameConstraints>)
        && roots.roots.iter().all(|root| root.name_constraints.is_none())
        && ClientName::read(certificate).is_some_and(|subject| covers(&subject.user, name.as_ref()))
}

/// A wildcard stands for the first label.
fn covers(common_name: &str, name: &str) -> bool {
    match (common_name.strip_prefix("*."), name.split_once('.')) {
        (Some(domain), Some((_, parent))) => domain.eq_ignore_ascii_case(parent),
        _ => common_name.eq_ignore_ascii_case(name),
    }
}

fn lacks<Extension: AssociatedOid>(certificate: &CertificateDer<'_>) -> bool {
    CertificateInner::<Raw>::from_der(certificate).is_ok_and(|certificate| {
        let mut extensions = certificate.tbs_certificate().extensions().into_iter().flatten();
        extensions.all(|extension| extension.extn_id != Extension::OID)
    })
}
