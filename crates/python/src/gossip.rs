//! Gossip between the managers of an etcd cluster.

use std::os::fd::RawFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use decube_engine::{Clock, SystemClock};
use decube_gossip::{Gossip, Options, PeerState, Timing};
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict, PyList};

use crate::errors;
use crate::notifier::Notifier;
use crate::options::{resolve, seconds};
use crate::owned::Owned;

#[pyclass(name = "Gossip", module = "decube._native", frozen)]
pub(crate) struct PyGossip {
    #[pyo3(get)]
    address: String,
    running: Owned<Running>,
}

struct Running {
    gossip: Gossip,
    notice: Arc<Notice>,
}

/// Notifies an event loop of changes, once until it clears the notification.
struct Notice {
    notifier: Notifier,
    is_notified: AtomicBool,
}

/// The attributes of `decube.etcd_clusters.peers.gossip.GossipOptions`.
#[derive(FromPyObject)]
pub(crate) struct GossipOptions {
    listen: String,
    advertise: String,
    label: String,
    keys: Vec<Vec<u8>>,
    probe_interval_s: f64,
    probe_timeout_s: f64,
    suspicion_s: f64,
}

impl GossipOptions {
    /// Resolves the address, which may block.
    fn into_core(self) -> PyResult<(Options, Vec<Vec<u8>>)> {
        let started_at = SystemClock::new().wall();
        let options = Options {
            listen: resolve(&self.listen)?,
            advertise: self.advertise,
            label: self.label,
            generation: u64::try_from(started_at.as_millis()).unwrap_or_default(),
            timing: Timing {
                probe_interval: seconds("probe_interval_s", self.probe_interval_s)?,
                probe_timeout: seconds("probe_timeout_s", self.probe_timeout_s)?,
                suspicion: seconds("suspicion_s", self.suspicion_s)?,
            },
        };
        Ok((options, self.keys))
    }
}

#[pymethods]
impl PyGossip {
    #[staticmethod]
    fn open(py: Python<'_>, options: GossipOptions, card: Vec<u8>) -> PyResult<Self> {
        let notifier = Notifier::new()
            .map_err(|error| errors::io_failed_at("cannot make a socket pair", &error))?;
        let notice = Arc::new(Notice { notifier, is_notified: AtomicBool::new(false) });
        let shared = Arc::clone(&notice);
        let on_change = move || {
            if !shared.is_notified.swap(true, Ordering::SeqCst) {
                shared.notifier.notify();
            }
        };
        let gossip = py.detach(|| {
            let (options, keys) = options.into_core()?;
            Gossip::start(&options, &keys, card, on_change)
                .map_err(|error| errors::not_gossiping(&error))
        })?;
        let address = gossip.local_address().to_string();
        Ok(Self { address, running: Owned::new(Running { gossip, notice }) })
    }

    fn fileno(&self) -> PyResult<RawFd> {
        Ok(self.running.get()?.notice.notifier.descriptor())
    }

    fn hush(&self) -> PyResult<()> {
        let notice = &self.running.get()?.notice;
        notice.notifier.clear();
        notice.is_notified.store(false, Ordering::SeqCst);
        Ok(())
    }

    fn publish(&self, py: Python<'_>, card: Vec<u8>) -> PyResult<()> {
        let gossip = &self.running.get()?.gossip;
        py.detach(|| gossip.publish(card)).map_err(|error| errors::not_gossiping(&error))
    }

    fn join(&self, py: Python<'_>, addresses: Vec<String>) -> PyResult<()> {
        let gossip = &self.running.get()?.gossip;
        py.detach(|| gossip.join(addresses));
        Ok(())
    }

    fn peers<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyList>> {
        let gossip = &self.running.get()?.gossip;
        let peers = py.detach(|| gossip.peers()).map_err(|error| errors::not_gossiping(&error))?;
        let list = PyList::empty(py);
        for peer in peers {
            let state = match peer.state {
                PeerState::Alive => "alive",
                PeerState::Suspect => "suspect",
                PeerState::Dead => "dead",
                PeerState::Left => "left",
            };
            let card = PyBytes::new(py, &peer.metadata);
            list.append((peer.address, state, card, peer.silent.as_secs_f64()))?;
        }
        Ok(list)
    }

    #[expect(clippy::needless_pass_by_value, reason = "pyo3 passes values")]
    fn set_keys(&self, py: Python<'_>, keys: Vec<Vec<u8>>) -> PyResult<()> {
        let gossip = &self.running.get()?.gossip;
        py.detach(|| gossip.set_keys(&keys)).map_err(|error| errors::not_gossiping(&error))
    }

    fn statistics<'py>(&self, py: Python<'py>) -> PyResult<(u64, u64, Bound<'py, PyDict>)> {
        let gossip = &self.running.get()?.gossip;
        let statistics = py.detach(|| gossip.statistics());
        let rejected = PyDict::new(py);
        for (reason, count) in statistics.frames_rejected {
            rejected.set_item(reason.name(), count)?;
        }
        Ok((statistics.frames_sent, statistics.frames_received, rejected))
    }

    fn close(&self, py: Python<'_>) -> PyResult<()> {
        let gossip = &self.running.get()?.gossip;
        py.detach(|| gossip.close());
        Ok(())
    }
}
