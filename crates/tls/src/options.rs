//! The settings of TLS and their errors.

use std::io;
use std::path::PathBuf;
use std::str::FromStr;

use crate::keys::SUPPORTED_KEYS;

/// The PEM files with certificates and keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The certificate, followed by its intermediate certificates.
    pub cert_file: PathBuf,
    /// Its key: PKCS #8, PKCS #1 or SEC 1.
    pub key_file: PathBuf,
    /// The CAs that may have issued the other side's certificate.
    pub ca_file: Option<PathBuf>,
    /// Whether a listener checks client certificates.
    pub client_auth: ClientAuth,
}

/// Whether a listener checks client certificates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientAuth {
    /// It requests none.
    #[default]
    None,
    /// It accepts clients without a certificate, and checks those that have one.
    Request,
    /// It accepts only clients with a valid certificate.
    Require,
}

/// The text is not a [`ClientAuth`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("client_auth must be none, request or require, not {0:?}")]
pub struct UnknownClientAuth(pub String);

impl FromStr for ClientAuth {
    type Err = UnknownClientAuth;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "none" => Ok(Self::None),
            "request" => Ok(Self::Request),
            "require" => Ok(Self::Require),
            _ => Err(UnknownClientAuth(text.to_owned())),
        }
    }
}

/// The certificates cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read.
    #[error("cannot read {path}: {source}")]
    Read { path: PathBuf, source: io::Error },
    /// A file has wrong contents.
    #[error("{path} does not contain a valid {what}: {reason}")]
    Invalid { path: PathBuf, what: &'static str, reason: String },
    /// The kind of the key is not supported.
    #[error("the key in {key_file} is {kind}; {SUPPORTED_KEYS}")]
    UnusableKey { key_file: PathBuf, kind: String },
    /// The certificate and the key do not belong together.
    #[error("the key in {key_file} does not belong to the certificate in {cert_file}: {reason}")]
    Mismatch { cert_file: PathBuf, key_file: PathBuf, reason: String },
    /// Certificates cannot be checked without CAs.
    #[error("{purpose} needs the certificates of their authorities: set ca_file")]
    NoCa { purpose: &'static str },
}
