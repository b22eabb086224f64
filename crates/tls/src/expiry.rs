//! The period in which a certificate is valid.

use rustls::pki_types::{CertificateDer, UnixTime};
use x509_cert::certificate::{CertificateInner, Raw};
use x509_cert::der::Decode;

/// When all certificates of a chain are valid, in seconds since the epoch.
#[derive(Clone, Copy)]
pub(crate) struct Validity {
    not_before_s: u64,
    pub(crate) not_after_s: u64,
}

impl Validity {
    pub(crate) fn of(chain: &[CertificateDer<'_>]) -> Result<Self, String> {
        let (mut not_before_s, mut not_after_s) = (0, u64::MAX);
        for certificate in chain {
            // `Raw` accepts unusual certificates: only this field is needed.
            let certificate = CertificateInner::<Raw>::from_der(certificate)
                .map_err(|error| error.to_string())?;
            let validity = certificate.tbs_certificate().validity();
            not_before_s = not_before_s.max(validity.not_before.to_unix_duration().as_secs());
            not_after_s = not_after_s.min(validity.not_after.to_unix_duration().as_secs());
        }
        Ok(Self { not_before_s, not_after_s })
    }

    /// Returns why peers would reject the chain now.
    pub(crate) fn problem(self) -> Option<&'static str> {
        match UnixTime::now().as_secs() {
            now_s if now_s < self.not_before_s => Some("it is not valid yet"),
            now_s if now_s > self.not_after_s => Some("it has expired"),
            _ => None,
        }
    }
}
