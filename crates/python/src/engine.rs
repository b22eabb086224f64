//! The engine of the embedded store.

use std::os::fd::RawFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use decube_engine::{
    Alarm, AlarmKind, Command, Engine, Error, KeyRange, LeaseId, Mailbox, RangeResult, Revision,
    Role, Status, TxnRequest, WatchRequest,
};
use parking_lot::Mutex;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict, PyList};

use crate::convert;
use crate::dump::PyDump;
use crate::errors;
use crate::inbox::{Inbox, WatchNotice};
use crate::installer::PyDumpInstaller;
use crate::listener::PyEtcdListener;
use crate::notifier::Notifier;
use crate::options::{EngineOptions, ListenerOptions};
use crate::owned::Owned;
use crate::pages;
use crate::purge::Purger;
use crate::range::PyRangePages;
use crate::replication::{MemberOptions, PyReplication, Started};
use crate::watch::PyWatch;

#[pyclass(name = "Engine", module = "decube._native", frozen)]
pub(crate) struct PyEngine {
    running: Owned<Running>,
    request_bytes_max: usize,
}

struct Running {
    engine: Engine,
    inbox: Arc<Inbox>,
    /// The inbox again, with the type that the engine needs.
    mailbox: Arc<dyn Mailbox>,
    /// The commands until the next `flush`, with their tickets. Locked only with the GIL held.
    unflushed: Mutex<Vec<(u64, Command)>>,
    watch_ids: AtomicU64,
    closed: AtomicBool,
    /// Finds the primary for the calls that the etcd port forwards.
    started: Started,
    purger: Purger,
}

impl PyEngine {
    /// The engine, unless it was closed or belongs to another process.
    fn running(&self) -> PyResult<&Running> {
        let running = self.running.get()?;
        if running.closed.load(Ordering::Relaxed) {
            return Err(self.rejected(&Error::Closed));
        }
        Ok(running)
    }

    fn submit(&self, ticket: u64, command: Command) -> PyResult<()> {
        self.running()?.unflushed.lock().push((ticket, command));
        Ok(())
    }

    fn read(&self, request: &Bound<'_, PyAny>) -> PyResult<RangeResult> {
        let (engine, converted) = (&self.running()?.engine, convert::read_range(request)?);
        request.py().detach(|| engine.range(&converted)).map_err(|error| self.rejected(&error))
    }

    fn rejected(&self, error: &Error) -> PyErr {
        errors::rejected(error, self.request_bytes_max)
    }
}

#[pymethods]
impl PyEngine {
    #[staticmethod]
    fn open(py: Python<'_>, options: EngineOptions) -> PyResult<Self> {
        let request_bytes_max = options.request_bytes_max;
        let options = options.into_core()?;
        pages::take_small_ones();
        let notifier = Notifier::new()
            .map_err(|error| errors::io_failed_at("cannot make a socket pair", &error))?;
        let purger = Purger::start()
            .map_err(|error| errors::io_failed_at("cannot start a thread", &error))?;
        let inbox = Arc::new(Inbox::new(notifier));
        let mailbox: Arc<dyn Mailbox> = Arc::clone(&inbox) as Arc<dyn Mailbox>;
        let engine =
            py.detach(|| Engine::open(options)).map_err(|error| errors::not_opened(&error))?;
        let (watch_ids, closed) = (AtomicU64::new(1), AtomicBool::new(false));
        let started = Started::default();
        let running = Running {
            engine,
            inbox,
            mailbox,
            unflushed: Mutex::default(),
            watch_ids,
            closed,
            started,
            purger,
        };
        Ok(Self { running: Owned::new(running), request_bytes_max })
    }

    fn fileno(&self) -> PyResult<RawFd> {
        Ok(self.running.get()?.inbox.notifier().descriptor())
    }

    fn take<'py>(&self, py: Python<'py>) -> PyResult<(Bound<'py, PyList>, Vec<u64>)> {
        let inbox = &self.running.get()?.inbox;
        let waiting = py.detach(|| inbox.take());
        let responses = convert::responses(py, waiting.responses, self.request_bytes_max)?;
        Ok((responses, waiting.watches))
    }

    fn range<'py>(&self, request: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyAny>> {
        convert::range_result(request.py(), &self.read(request)?)
    }

    fn range_in_pages(&self, request: &Bound<'_, PyAny>) -> PyResult<PyRangePages> {
        self.read(request).map(PyRangePages::new)
    }

    fn submit_txn(
        &self,
        ticket: u64,
        request: &Bound<'_, PyAny>,
        beyond_quota: bool,
    ) -> PyResult<()> {
        let txn = convert::read_txn(request, self.request_bytes_max)?;
        self.submit(ticket, Command::Txn(TxnRequest { beyond_quota, ..txn }))
    }

    fn submit_compact(&self, ticket: u64, revision: i64) -> PyResult<()> {
        self.submit(ticket, Command::Compact(Revision(revision)))
    }

    fn notify_when_freed(&self, py: Python<'_>, ticket: u64, revision: i64) -> PyResult<()> {
        let running = self.running()?;
        let through = Revision(revision);
        py.detach(|| running.engine.notify_when_dropped(through, &running.mailbox, ticket))
            .map_err(|error| self.rejected(&error))
    }

    fn submit_disarm(&self, ticket: u64, member_id: u64) -> PyResult<()> {
        let alarm = Alarm { member_id, kind: AlarmKind::NoSpace };
        self.submit(ticket, Command::Alarm { alarm, raised: false })
    }

    fn submit_users(
        &self,
        ticket: u64,
        settings: (bool, u64),
        users: Vec<convert::UserFields>,
        roles: Vec<convert::RoleFields>,
    ) -> PyResult<()> {
        self.submit(ticket, Command::Auth(convert::read_users(settings, users, roles)?))
    }

    fn submit_lease_grant(&self, ticket: u64, lease_id: i64, ttl_s: i64) -> PyResult<()> {
        self.submit(ticket, Command::LeaseGrant { id: LeaseId(lease_id), ttl_s })
    }

    fn submit_lease_revoke(&self, ticket: u64, lease_id: i64) -> PyResult<()> {
        self.submit(ticket, Command::LeaseRevoke { id: LeaseId(lease_id) })
    }

    fn submit_lease_keep_alive(&self, ticket: u64, lease_id: i64) -> PyResult<()> {
        self.submit(ticket, Command::LeaseKeepAlive { id: LeaseId(lease_id) })
    }

    fn flush(&self, py: Python<'_>) -> PyResult<()> {
        let running = self.running.get()?;
        let commands = std::mem::take(&mut *running.unflushed.lock());
        py.detach(|| running.engine.submit_all(commands, &running.mailbox));
        Ok(())
    }

    fn lease_status<'py>(
        &self,
        py: Python<'py>,
        lease_id: i64,
        with_keys: bool,
    ) -> PyResult<(i64, i64, Vec<Bound<'py, PyBytes>>)> {
        let running = self.running()?;
        let status = py
            .detach(|| running.engine.lease_status(LeaseId(lease_id), with_keys))
            .map_err(|error| self.rejected(&error))?;
        let keys = status.keys.iter().map(|key| PyBytes::new(py, key)).collect();
        Ok((status.remaining_ttl_s, status.granted_ttl_s, keys))
    }

    fn leases(&self, py: Python<'_>) -> PyResult<Vec<i64>> {
        let running = self.running()?;
        Ok(py.detach(|| running.engine.leases().into_iter().map(|id| id.0).collect()))
    }

    fn no_space_alarms(&self, py: Python<'_>) -> PyResult<Vec<u64>> {
        let running = self.running()?;
        let alarms = py.detach(|| running.engine.status().alarms);
        let no_space = alarms.iter().filter(|alarm| alarm.kind == AlarmKind::NoSpace);
        Ok(no_space.map(|alarm| alarm.member_id).collect())
    }

    fn start_leases(&self, py: Python<'_>) -> PyResult<()> {
        let running = self.running()?;
        py.detach(|| running.engine.start_leases());
        Ok(())
    }

    fn status<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
        let running = self.running()?;
        let engine = &running.engine;
        let (status, latched, role) = py.detach(|| {
            (engine.status(), engine.check_writes().is_err(), engine.member_role().role)
        });
        figures(py, &status, (latched, role == Role::Standby))
    }

    fn server_proof(&self, py: Python<'_>) -> PyResult<Option<String>> {
        let engine = &self.running()?.engine;
        Ok(py.detach(|| decube_etcd_api::server_proof(engine)))
    }

    fn is_primary(&self) -> PyResult<bool> {
        Ok(self.running()?.engine.member_role().role == Role::Primary)
    }

    fn troubles(&self, py: Python<'_>) -> PyResult<(Option<String>, Option<String>)> {
        let running = self.running()?;
        let (status, writes) =
            py.detach(|| (running.engine.status(), running.engine.check_writes()));
        let latched = writes.err().map(|error| error.to_string());
        Ok((latched, status.storage_failure.map(|reason| reason.to_string())))
    }

    fn hash_kv(&self, py: Python<'_>, revision: i64) -> PyResult<(u32, i64, i64, i64)> {
        let running = self.running()?;
        let hash = py
            .detach(|| running.engine.hash_kv(Revision(revision)))
            .map_err(|error| self.rejected(&error))?;
        Ok((hash.hash, hash.hash_revision.0, hash.compact_revision.0, hash.revision.0))
    }

    fn watch(
        &self,
        py: Python<'_>,
        key: &Bound<'_, PyBytes>,
        end: &Bound<'_, PyBytes>,
        start_revision: i64,
        prev_kv: bool,
    ) -> PyResult<PyWatch> {
        let running = self.running()?;
        let id = running.watch_ids.fetch_add(1, Ordering::Relaxed);
        let notice = Arc::new(WatchNotice { inbox: Arc::clone(&running.inbox), id });
        let request = WatchRequest {
            range: key_range(key, end),
            start_revision: Revision(start_revision),
            prev_kv,
            ..WatchRequest::default()
        };
        let (stream, created) = py
            .detach(|| {
                let stream = running.engine.watch_stream(notice)?;
                let created = stream.create(request);
                Ok((stream, created))
            })
            .map_err(|error| self.rejected(&error))?;
        match created {
            Ok((_, revision)) => Ok(PyWatch::new(id, revision.0, stream)),
            Err(rejection) => {
                let status = py.detach(|| {
                    drop(stream);
                    running.engine.status()
                });
                Err(errors::watch_rejected(rejection, status.compact_revision.0))
            }
        }
    }

    fn serve_etcd(&self, py: Python<'_>, options: ListenerOptions) -> PyResult<PyEtcdListener> {
        let running = self.running()?;
        PyEtcdListener::start(py, &running.engine, options, running.started.find_primary())
    }

    fn open_dump(&self, py: Python<'_>, history: bool) -> PyResult<PyDump> {
        let running = self.running()?;
        let dump = py.detach(|| running.engine.dump(history));
        dump.map(PyDump::new).map_err(|error| self.rejected(&error))
    }

    fn open_installer(&self, py: Python<'_>, mode: &str) -> PyResult<PyDumpInstaller> {
        PyDumpInstaller::begin(py, &self.running()?.engine, mode)
    }

    fn start_replication(&self, py: Python<'_>, options: MemberOptions) -> PyResult<PyReplication> {
        let running = self.running()?;
        PyReplication::start(py, &running.engine, options, &running.started)
    }

    fn close(&self, py: Python<'_>) -> PyResult<()> {
        let running = self.running.get()?;
        running.closed.store(true, Ordering::Relaxed);
        py.detach(|| running.engine.close());
        running.purger.stop();
        Ok(())
    }
}

fn key_range(key: &Bound<'_, PyBytes>, end: &Bound<'_, PyBytes>) -> KeyRange {
    KeyRange {
        key: Bytes::copy_from_slice(key.as_bytes()),
        end: Bytes::copy_from_slice(end.as_bytes()),
    }
}

fn figures<'py>(
    py: Python<'py>,
    status: &Status,
    (latched, standby): (bool, bool),
) -> PyResult<Bound<'py, PyDict>> {
    let figures = PyDict::new(py);
    figures.set_item("revision", status.revision.0)?;
    figures.set_item("compact_revision", status.compact_revision.0)?;
    for (name, figure) in [
        ("term", status.term),
        ("log_sequence", status.log_sequence),
        ("db_size_bytes", status.db_size_bytes),
        ("db_size_in_use_bytes", status.db_size_in_use_bytes),
        ("keys", status.keys),
        ("leases", status.leases),
        ("watchers", status.watchers),
        ("watchers_catching_up", status.watchers_catching_up),
        ("cluster_id", status.cluster_id),
        ("member_id", status.member_id),
        ("alarms", status.alarms.len() as u64),
        ("queue_length", status.queue_length),
        ("commits", status.commits),
        ("commands", status.commands),
        ("log_bytes", status.log_bytes),
        ("storage_failures", status.storage_failures),
        ("latched", u64::from(latched)),
        ("standby", u64::from(standby)),
    ] {
        figures.set_item(name, figure)?;
    }
    Ok(figures)
}
