//! Receiving a dump and installing it.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::numbers::Purpose;
use super::sink::Sink;
use super::{InstallError, InstallMode, Installed};
use crate::engine::Engine;
use crate::format::dump::{DumpDecoder, DumpError};
use crate::role::TermStart;
use crate::store::Core;

/// Takes the bytes of a dump in pieces of any length, and installs it when it is complete. Leaves
/// nothing when it is dropped before [`Installer::commit`].
pub struct Installer {
    engine: Engine,
    mode: InstallMode,
    /// The newest term that the store knew at the beginning.
    newest: Option<TermStart>,
    decoder: DumpDecoder,
    /// `None` until the dump's header is read.
    sink: Option<Sink>,
    _under_way: InstallGuard,
}

/// Counts one installation in progress.
struct InstallGuard(Arc<Core>);

impl InstallGuard {
    fn begin(core: &Arc<Core>) -> Self {
        core.meters.installing.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(core))
    }
}

impl Drop for InstallGuard {
    fn drop(&mut self) {
        self.0.meters.installing.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Engine {
    /// Begins to install a dump.
    pub fn installer(&self, mode: InstallMode) -> Result<Installer, InstallError> {
        self.core().check_open()?;
        self.check_writes()?;
        let newest = self.member_role().terms.last().copied();
        let decoder = DumpDecoder::sharing_with(Arc::clone(self.core()) as _);
        let under_way = InstallGuard::begin(self.core());
        let engine = self.clone();
        Ok(Installer { engine, mode, newest, decoder, sink: None, _under_way: under_way })
    }
}

impl Installer {
    /// Takes the next bytes, verifies them, and writes them to a separate file. The running state
    /// does not change. After an error no more bytes are accepted.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), InstallError> {
        let rest = self.decoder.begin(bytes)?;
        if self.decoder.origin().is_none() {
            return Ok(());
        }
        let purpose = match self.mode {
            InstallMode::Restore => Purpose::Restore,
            InstallMode::Reseed => Purpose::Reseed { newest: self.newest },
        };
        let sink = self.sink.get_or_insert_with(|| Sink::new(&self.engine, purpose));
        let mut rejected = None;
        let fed = self.decoder.feed(rest, &mut |item| {
            sink.take(item).map_err(|error| {
                let reason = error.to_string();
                rejected = Some(error);
                reason
            })
        });
        match rejected {
            Some(error) => Err(error),
            None => Ok(fed?),
        }
    }

    /// Makes the complete dump durable and replaces the state with it. Waits for the disk and the
    /// writer.
    pub fn commit(self) -> Result<Installed, InstallError> {
        self.decoder.finish()?;
        let origin = self.decoder.origin();
        let (Some(sink), Some(origin)) = (self.sink, origin) else {
            let reason = "it has no head".to_owned();
            return Err(DumpError::Damaged { offset: 0, reason }.into());
        };
        sink.commit(origin.ids.cluster_id)
    }
}

impl fmt::Debug for Installer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Installer").field("mode", &self.mode).finish_non_exhaustive()
    }
}
