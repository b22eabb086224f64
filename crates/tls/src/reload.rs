//! A configuration made from files, and replaced when they change.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use rustls::crypto::CryptoProvider;

use crate::expiry::Validity;
use crate::files::{self, Contents};
use crate::options::{TlsError, TlsFiles};

/// The certificate in use, and why newer files were rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsStatus {
    /// When the certificate or one of its intermediate certificates expires, in seconds since the
    /// epoch.
    pub not_after_s: u64,
    /// Why the current files are not in use.
    pub rejected: Option<String>,
}

/// Makes a configuration from the files.
pub(crate) type Make<T> = fn(&Contents, &TlsFiles) -> Result<T, TlsError>;

/// The configuration of a listener or a client. Lock order: `last`, then `current`.
pub(crate) struct Reloaded<T> {
    files: TlsFiles,
    make: Make<T>,
    current: RwLock<Current<T>>,
    last: Mutex<LastRead>,
}

struct Current<T> {
    config: Arc<T>,
    validity: Validity,
}

/// The result of the last read.
struct LastRead {
    /// `None` if the next read must check the files even if they are unchanged.
    contents: Option<Contents>,
    rejected: Option<String>,
}

impl<T> Reloaded<T> {
    pub(crate) fn open(files: TlsFiles, make: Make<T>) -> Result<Self, TlsError> {
        let contents = Contents::read(&files)?;
        let current = Current::new(&contents, &files, make)?;
        Ok(Self {
            current: RwLock::new(current),
            last: Mutex::new(LastRead { contents: Some(contents), rejected: None }),
            files,
            make,
        })
    }

    pub(crate) fn current(&self) -> Arc<T> {
        Arc::clone(&self.current.read().config)
    }

    pub(crate) fn status(&self) -> TlsStatus {
        let rejected = self.last.lock().rejected.clone();
        TlsStatus { not_after_s: self.current.read().validity.not_after_s, rejected }
    }

    /// Reads the files and uses them if they changed. Returns whether that happened. Blocks for the
    /// disk.
    pub(crate) fn reload(&self) -> Result<bool, TlsError> {
        let mut last = self.last.lock();
        let loaded = match Contents::read(&self.files) {
            Ok(contents) if last.contents.as_ref() == Some(&contents) => return Ok(false),
            Ok(contents) => {
                let made = Current::new(&contents, &self.files, self.make);
                last.contents = Some(contents);
                made.and_then(|next| self.check_dates(next).inspect_err(|_| last.contents = None))
            }
            Err(error) => {
                last.contents = None;
                Err(error)
            }
        };
        let certificate = self.files.cert_file.display();
        match loaded {
            Ok(current) => {
                let not_after_s = current.validity.not_after_s;
                *self.current.write() = current;
                last.rejected = None;
                tracing::info!(%certificate, not_after_s, "a new certificate is in use");
                Ok(true)
            }
            Err(error) => {
                let rejected = Some(error.to_string());
                if last.rejected != rejected {
                    tracing::error!(%certificate, %error, "the new certificate is invalid, the old one stays in use");
                    last.rejected = rejected;
                }
                Err(error)
            }
        }
    }

    /// Rejects a certificate that is not valid now, unless the current one is no better.
    fn check_dates(&self, next: Current<T>) -> Result<Current<T>, TlsError> {
        match (next.validity.problem(), self.current.read().validity.problem()) {
            (Some(reason), None) => {
                Err(files::invalid(&self.files.cert_file, "certificate", reason.to_owned()))
            }
            _ => Ok(next),
        }
    }
}

impl<T: Send + Sync + 'static> Reloaded<T> {
    /// Reloads the files once per interval. Never returns.
    pub(crate) async fn follow_files(self: Arc<Self>, interval: Duration) {
        loop {
            tokio::time::sleep(interval).await;
            let reloaded = Arc::clone(&self);
            // It logs errors itself.
            let _ = tokio::task::spawn_blocking(move || reloaded.reload().is_ok()).await;
        }
    }
}

impl<T> Current<T> {
    fn new(contents: &Contents, files: &TlsFiles, make: Make<T>) -> Result<Self, TlsError> {
        let config = Arc::new(make(contents, files)?);
        let validity = Validity::of(&contents.chain(files)?)
            .map_err(|reason| files::invalid(&files.cert_file, "certificate", reason))?;
        Ok(Self { config, validity })
    }
}

/// The only crypto provider that is compiled in.
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

/// The error for a certificate and a key that rustls rejects together.
pub(crate) fn mismatch(files: &TlsFiles, error: &rustls::Error) -> TlsError {
    TlsError::Mismatch {
        cert_file: files.cert_file.clone(),
        key_file: files.key_file.clone(),
        reason: error.to_string(),
    }
}
