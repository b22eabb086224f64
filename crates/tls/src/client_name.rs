//! The names in a client's certificate.

use rustls::pki_types::{CertificateDer, UnixTime};
use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::certificate::{CertificateInner, Raw};
use x509_cert::der::asn1::Any;
use x509_cert::der::oid::ObjectIdentifier;
use x509_cert::der::{Decode, Tag, Tagged};
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

const COMMON_NAME: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.3");
const ORGANIZATION: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.10");

/// The user in a client's certificate, as in Kubernetes: the common name is the user, each
/// organization a group. The handshake has verified the certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientName {
    /// The user.
    pub user: String,
    /// Its groups.
    pub groups: Vec<String>,
    /// Whether it also has a DNS name or an IP address, as that of a server does.
    pub names_host: bool,
    /// The beginning of its validity, in seconds since 1970.
    pub not_before_s: u64,
    not_after_s: u64,
}

impl ClientName {
    /// `None` without exactly one common name, or if a name is not text.
    pub(crate) fn read(certificate: &CertificateDer<'_>) -> Option<Self> {
        let certificate = CertificateInner::<Raw>::from_der(certificate).ok()?;
        let certificate = certificate.tbs_certificate();
        let (mut users, mut groups) = (Vec::new(), Vec::new());
        for AttributeTypeAndValue { oid, value } in certificate.subject().iter() {
            match *oid {
                COMMON_NAME => users.push(text(value)?),
                ORGANIZATION => groups.push(text(value)?),
                _ => {}
            }
        }
        let user = users.pop().filter(|user| users.is_empty() && !user.is_empty())?;
        let alternatives = certificate.get_extension::<SubjectAltName>().ok().flatten();
        let names_host = alternatives.is_some_and(|(_, names)| names.0.iter().any(is_host));
        let not_before_s = certificate.validity().not_before.to_unix_duration().as_secs();
        let not_after_s = certificate.validity().not_after.to_unix_duration().as_secs();
        Some(Self { user, groups, names_host, not_before_s, not_after_s })
    }

    /// Whether the certificate is still valid. Connections can last longer.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        UnixTime::now().as_secs() < self.not_after_s
    }
}

fn is_host(name: &GeneralName) -> bool {
    matches!(name, GeneralName::DnsName(_) | GeneralName::IpAddress(_))
}

fn text(value: &Any) -> Option<String> {
    match value.tag() {
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String => {
            String::from_utf8(value.value().to_vec()).ok()
        }
        _ => None,
    }
}
