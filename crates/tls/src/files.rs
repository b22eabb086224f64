//! Reads and parses the files.

use std::fs;
use std::path::Path;

use rustls::RootCertStore;
use rustls::pki_types::pem::{Error as PemError, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::keys;
use crate::options::{TlsError, TlsFiles};

/// The bytes of the files. Comparing them detects every change, unlike times and sizes.
#[derive(PartialEq, Eq)]
pub(crate) struct Contents {
    certificates: Vec<u8>,
    key: Vec<u8>,
    cas: Option<Vec<u8>>,
}

type Pair = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

impl Contents {
    pub(crate) fn read(files: &TlsFiles) -> Result<Self, TlsError> {
        let read = |path: &Path| {
            fs::read(path).map_err(|source| TlsError::Read { path: path.to_owned(), source })
        };
        Ok(Self {
            certificates: read(&files.cert_file)?,
            key: read(&files.key_file)?,
            cas: files.ca_file.as_deref().map(read).transpose()?,
        })
    }

    pub(crate) fn chain(&self, files: &TlsFiles) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        certificates(&self.certificates, &files.cert_file)
    }

    /// The chain and a usable key. Does not check that they belong together.
    pub(crate) fn pair(&self, files: &TlsFiles) -> Result<Pair, TlsError> {
        let chain = self.chain(files)?;
        let key = PrivateKeyDer::from_pem_slice(&self.key)
            .map_err(|error| invalid(&files.key_file, "private key", reason(&error)))?;
        keys::check_usable(files, &chain, &key)?;
        Ok((chain, key))
    }

    /// The CAs, as a store and as certificates. `purpose` is for the error without a file.
    pub(crate) fn cas(
        &self,
        files: &TlsFiles,
        purpose: &'static str,
    ) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let (Some(pem), Some(path)) = (&self.cas, &files.ca_file) else {
            return Err(TlsError::NoCa { purpose });
        };
        let mut roots = RootCertStore::empty();
        let certificates = certificates(pem, path)?;
        for certificate in &certificates {
            roots
                .add(certificate.clone())
                .map_err(|error| invalid(path, "certificate of an authority", error.to_string()))?;
        }
        Ok(certificates)
    }
}

fn certificates(pem: &[u8], path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    parse_certificates(pem).map_err(|reason| invalid(path, "certificate", reason))
}

/// At least one certificate, or the reason.
pub(crate) fn parse_certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match found {
        Ok(found) if found.is_empty() => Err(reason(&PemError::NoItemsFound)),
        Ok(found) => Ok(found),
        Err(error) => Err(reason(&error)),
    }
}

pub(crate) fn invalid(path: &Path, what: &'static str, reason: String) -> TlsError {
    TlsError::Invalid { path: path.to_owned(), what, reason }
}

/// Does not quote the file, which may contain a key.
pub(crate) fn reason(error: &PemError) -> String {
    match error {
        PemError::NoItemsFound => "the file contains none in PEM format".to_owned(),
        PemError::MissingSectionEnd { .. } => "its end is missing".to_owned(),
        PemError::IllegalSectionStart { .. } => "its first line is damaged".to_owned(),
        PemError::Base64Decode(_) => "it is not valid base64".to_owned(),
        _ => "it cannot be read".to_owned(),
    }
}
