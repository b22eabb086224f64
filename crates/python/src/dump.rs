//! An open dump of the store, read in pieces or written to files.

use std::fs::OpenOptions;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

use decube_engine::{Dump, Error};
use decube_snapshot::{Part, PartsWriter, Stopped};
use parking_lot::Mutex;
use pyo3::prelude::*;
use pyo3::types::PyBytes;

use crate::digest::hexadecimal;
use crate::errors;
use crate::owned::Owned;

/// Bytes per piece: few enough to stay in the CPU's cache.
const PIECE_BYTES: usize = 1 << 20;

#[pyclass(name = "Dump", module = "decube._native", frozen)]
pub(crate) struct PyDump {
    #[pyo3(get)]
    revision: i64,
    dump: Owned<Mutex<Option<Open>>>,
    /// Set by `close`, to end the writing of a long file.
    closing: AtomicBool,
}

struct Open {
    dump: Dump,
    /// `None` before the first file.
    parts: Option<PartsWriter>,
}

impl PyDump {
    pub(crate) fn new(dump: Dump) -> Self {
        let revision = dump.head().revision.0;
        let dump = Owned::new(Mutex::new(Some(Open { dump, parts: None })));
        Self { revision, dump, closing: AtomicBool::new(false) }
    }
}

#[pymethods]
impl PyDump {
    fn take<'py>(&self, py: Python<'py>, bytes_max: usize) -> PyResult<Bound<'py, PyBytes>> {
        let dump = self.dump.get()?;
        let taken = py.detach(|| match dump.lock().as_mut() {
            Some(open) => open.dump.take(bytes_max),
            None => Err(closed()),
        });
        let bytes = taken.map_err(|error| errors::rejected(&error, 0))?;
        Ok(PyBytes::new(py, &bytes))
    }

    fn write_file(
        &self,
        py: Python<'_>,
        path: PathBuf,
        bytes_max: usize,
    ) -> PyResult<(u64, String, bool)> {
        let dump = self.dump.get()?;
        let part = py.detach(|| {
            let mut open = dump.lock();
            let Open { dump, parts } = open.as_mut().ok_or_else(|| Stopped::Rejected(closed()))?;
            let file = OpenOptions::new().write(true).open(path).map_err(Stopped::Io)?;
            let parts = match parts {
                Some(parts) => parts,
                None => parts.insert(PartsWriter::start().map_err(Stopped::Io)?),
            };
            parts.write(file, bytes_max, |space| {
                if self.closing.load(Ordering::Relaxed) {
                    return Err(closed());
                }
                dump.take_for(space, PIECE_BYTES)
            })
        });
        let Part { bytes, sha256, last } =
            part.map_err(|stopped| errors::stopped(stopped, |error| errors::rejected(error, 0)))?;
        Ok((bytes, hexadecimal(sha256), last))
    }

    fn sha256(&self, py: Python<'_>) -> PyResult<String> {
        let dump = self.dump.get()?;
        let sha256 = py.detach(|| dump.lock().as_ref()?.parts.as_ref().map(PartsWriter::sha256));
        sha256.map(hexadecimal).ok_or_else(|| errors::rejected(&closed(), 0))
    }

    fn close(&self, py: Python<'_>) -> PyResult<()> {
        let dump = self.dump.get()?;
        self.closing.store(true, Ordering::Relaxed);
        py.detach(|| drop(dump.lock().take()));
        Ok(())
    }
}

fn closed() -> Error {
    Error::DumpLost { reason: "it was closed" }
}
