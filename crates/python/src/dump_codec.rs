//! Encodes and decodes dumps for other stores and for tools.

use decube_engine::{
    Access, Alarm, AlarmKind, AuthChange, AuthSettings, Clock, DumpDecoder, DumpEncoder, DumpHead,
    DumpItem, DumpOrigin, LeaseId, Record, Revision, StoreIds, SystemClock, Version,
};
use parking_lot::Mutex;
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyList};

use crate::convert::record_fields;
use crate::errors;
use crate::options::seconds;

#[pyclass(name = "DumpEncoder", module = "decube._native", frozen)]
pub(crate) struct PyDumpEncoder {
    encoder: Mutex<DumpEncoder>,
}

#[pymethods]
impl PyDumpEncoder {
    #[new]
    fn new(revision: i64, compact_revision: i64, cluster_id: u64, member_id: u64) -> Self {
        let created_at = SystemClock::new().wall();
        let origin = DumpOrigin { ids: StoreIds { cluster_id, member_id }, created_at };
        let head = DumpHead {
            sequence: 0,
            term: 1,
            revision: Revision(revision),
            compact_revision: Revision(compact_revision),
        };
        Self { encoder: Mutex::new(DumpEncoder::new(&origin, &head)) }
    }

    fn lease(&self, py: Python<'_>, lease_id: i64, ttl_s: i64, expires_at_s: f64) -> PyResult<()> {
        let expires_at = seconds("expires_at_s", expires_at_s)?;
        self.push(py, &DumpItem::Lease { id: LeaseId(lease_id), ttl_s, expires_at });
        Ok(())
    }

    #[expect(clippy::too_many_arguments, reason = "plain arguments cross cheapest on a hot path")]
    fn put(
        &self,
        py: Python<'_>,
        key: &[u8],
        value: &[u8],
        create_revision: i64,
        mod_revision: i64,
        version: i64,
        lease_id: i64,
    ) {
        let record = Record::put(&Version {
            key,
            value,
            create_revision: Revision(create_revision),
            mod_revision: Revision(mod_revision),
            sub_revision: 0,
            version,
            lease: LeaseId(lease_id),
        });
        self.push(py, &DumpItem::Record(record));
    }

    fn ready_bytes(&self, py: Python<'_>) -> usize {
        py.detach(|| self.encoder.lock().ready_bytes())
    }

    fn take<'py>(&self, py: Python<'py>) -> Bound<'py, PyBytes> {
        let bytes = py.detach(|| self.encoder.lock().take());
        PyBytes::new(py, &bytes)
    }

    fn finish<'py>(&self, py: Python<'py>) -> Bound<'py, PyBytes> {
        let bytes = py.detach(|| {
            let mut encoder = self.encoder.lock();
            encoder.finish();
            encoder.take()
        });
        PyBytes::new(py, &bytes)
    }
}

impl PyDumpEncoder {
    fn push(&self, py: Python<'_>, item: &DumpItem) {
        py.detach(|| self.encoder.lock().push(item));
    }
}

#[pyclass(name = "DumpDecoder", module = "decube._native", frozen)]
pub(crate) struct PyDumpDecoder {
    decoder: Mutex<DumpDecoder>,
}

#[pymethods]
impl PyDumpDecoder {
    #[new]
    fn new() -> Self {
        Self { decoder: Mutex::new(DumpDecoder::new()) }
    }

    fn feed<'py>(&self, py: Python<'py>, data: &[u8]) -> PyResult<Bound<'py, PyList>> {
        let mut items = Vec::new();
        py.detach(|| {
            self.decoder.lock().feed(data, &mut |item| {
                items.push(item);
                Ok(())
            })
        })
        .map_err(|error| errors::bad_dump(&error))?;
        let list = PyList::empty(py);
        for item in items {
            list.append(item_of(py, item)?)?;
        }
        Ok(list)
    }

    fn finish(&self, py: Python<'_>) -> PyResult<u64> {
        py.detach(|| self.decoder.lock().finish()).map_err(|error| errors::bad_dump(&error))
    }

    fn origin(&self, py: Python<'_>) -> Option<(u64, u64, f64)> {
        let DumpOrigin { ids, created_at } = py.detach(|| self.decoder.lock().origin())?;
        Some((ids.cluster_id, ids.member_id, created_at.as_secs_f64()))
    }
}

fn item_of(py: Python<'_>, item: DumpItem) -> PyResult<Bound<'_, PyAny>> {
    match item {
        DumpItem::Head(head) => {
            ("head", head.sequence, head.term, head.revision.0, head.compact_revision.0)
                .into_bound_py_any(py)
        }
        DumpItem::Auth(change) => auth_item_of(py, change),
        DumpItem::Alarm(Alarm { member_id, kind }) => {
            let kind = match kind {
                AlarmKind::NoSpace => "no_space",
                AlarmKind::Corrupt => "corrupt",
            };
            ("alarm", member_id, kind).into_bound_py_any(py)
        }
        DumpItem::Lease { id, ttl_s, expires_at } => {
            ("lease", id.0, ttl_s, expires_at.as_secs_f64()).into_bound_py_any(py)
        }
        DumpItem::Record(record) if record.is_tombstone() => {
            ("tombstone", PyBytes::new(py, record.key()), record.mod_revision().0)
                .into_bound_py_any(py)
        }
        DumpItem::Record(record) => ("put", record_fields(&record)).into_bound_py_any(py),
    }
}

fn auth_item_of(py: Python<'_>, change: AuthChange) -> PyResult<Bound<'_, PyAny>> {
    match change {
        AuthChange::Settings(AuthSettings { enabled, revision, .. }) => {
            ("auth", enabled, revision).into_bound_py_any(py)
        }
        AuthChange::User(user) => {
            let password = PyBytes::new(py, &user.password);
            ("user", &user.name, password, user.no_password, &user.roles).into_bound_py_any(py)
        }
        AuthChange::Role(role) => {
            let permissions = PyList::empty(py);
            for permission in &role.permissions {
                let access = match permission.access {
                    Access::Read => "read",
                    Access::Write => "write",
                    Access::ReadWrite => "readwrite",
                };
                let key = PyBytes::new(py, &permission.range.key);
                permissions.append((access, key, PyBytes::new(py, &permission.range.end)))?;
            }
            ("role", &role.name, permissions).into_bound_py_any(py)
        }
        AuthChange::UserDeleted(_) | AuthChange::RoleDeleted(_) | AuthChange::Cleared => {
            errors::unexpected("a removal in a dump").into_bound_py_any(py)
        }
    }
}
