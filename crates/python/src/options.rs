//! Converts the options of a store and its port.

use std::net::{SocketAddr, ToSocketAddrs};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use decube_engine::vfs::Disk;
use decube_engine::{LogLocation, Options, Storage};
use decube_etcd_api::tls::{TlsFiles, UnknownClientAuth};
use decube_etcd_api::{GuardMode, JwtOptions, OwnerToken, ServeOptions};
use decube_http_server::BudgetLimits;
use pyo3::prelude::*;

use crate::errors;

/// The attributes of `decube.store.embedded.EmbeddedOptions`.
#[derive(FromPyObject)]
pub(crate) struct EngineOptions {
    log_dir: Option<PathBuf>,
    checkpoint_dir: Option<PathBuf>,
    values_on_disk: bool,
    value_bytes_min: usize,
    quota_bytes: Option<u64>,
    segment_bytes: u64,
    checkpoint_bytes_min: u64,
    checkpoint_entries_min: u64,
    checkpoints_kept: usize,
    covered_segments_max: Option<usize>,
    log_retention_s: f64,
    log_retention_bytes: u64,
    queue_length_max: usize,
    txn_operations_max: usize,
    pub(crate) request_bytes_max: usize,
    leases_wait: bool,
    lease_ttl_s_min: i64,
    watch_queue_bytes_max: usize,
}

impl EngineOptions {
    pub(crate) fn into_core(self) -> PyResult<Options> {
        let storage = match self.log_dir {
            None => Storage::Memory,
            Some(log_dir) => {
                let location = LogLocation {
                    checkpoint_dir: self.checkpoint_dir.unwrap_or_else(|| log_dir.clone()),
                    log_dir,
                    vfs: Arc::new(Disk),
                };
                if self.values_on_disk { Storage::Disk(location) } else { Storage::Log(location) }
            }
        };
        Ok(Options {
            quota_bytes: self.quota_bytes,
            segment_bytes: self.segment_bytes,
            checkpoint_bytes_min: self.checkpoint_bytes_min,
            checkpoint_entries_min: self.checkpoint_entries_min,
            checkpoints_kept: self.checkpoints_kept,
            covered_segments_max: self.covered_segments_max,
            log_retention: seconds("log_retention_s", self.log_retention_s)?,
            log_retention_bytes: self.log_retention_bytes,
            queue_length_max: self.queue_length_max,
            txn_operations_max: self.txn_operations_max,
            leases_wait: self.leases_wait,
            lease_ttl_s_min: self.lease_ttl_s_min,
            watch_queue_bytes_max: self.watch_queue_bytes_max,
            value_bytes_min: self.value_bytes_min,
            ..Options::new(storage)
        })
    }
}

/// The attributes of `decube.store.embedded.EtcdListenerOptions`.
#[derive(FromPyObject)]
pub(crate) struct ListenerOptions {
    address: String,
    advertise_client_urls: Vec<String>,
    advertise_peer_urls: Vec<String>,
    member_name: String,
    product_version: String,
    request_bytes_max: usize,
    connections_max: usize,
    budget: PortBudget,
    watch_progress_notify_interval_s: f64,
    auth_token_ttl_s: f64,
    jwt: Option<JwtFiles>,
    bcrypt_cost: u32,
    tls: Option<TlsOptions>,
    is_guarded: Option<bool>,
    owner: Option<OwnerFile>,
}

/// The fields of `decube.kit.net.port_budget.PortBudget`.
#[derive(FromPyObject)]
pub(crate) struct PortBudget(usize, usize, usize, usize);

impl PortBudget {
    pub(crate) fn into_core(self) -> BudgetLimits {
        let Self(users_bytes, input_bytes_per_user, unknown_bytes, unknown_connections) = self;
        BudgetLimits { users_bytes, input_bytes_per_user, unknown_bytes, unknown_connections }
    }
}

/// The attributes of `decube.store.embedded.OwnerToken`.
#[derive(FromPyObject)]
pub(crate) struct OwnerFile {
    file: PathBuf,
    token: String,
}

/// The attributes of `decube.store.embedded.JwtOptions`.
#[derive(FromPyObject)]
pub(crate) struct JwtFiles {
    sign_method: String,
    public_key_file: Option<PathBuf>,
    private_key_file: Option<PathBuf>,
}

/// The attributes of `decube.store.embedded.ListenerTls`.
#[derive(FromPyObject)]
pub(crate) struct TlsOptions {
    cert_file: PathBuf,
    key_file: PathBuf,
    ca_file: Option<PathBuf>,
    client_auth: String,
    reload_interval_s: f64,
    handshake_timeout_s: f64,
}

impl ListenerOptions {
    /// Resolves the address, which may block.
    pub(crate) fn into_core(self) -> PyResult<ServeOptions> {
        let mut options = ServeOptions::new(resolve(&self.address)?);
        options.advertise_client_urls = self.advertise_client_urls;
        options.advertise_peer_urls = self.advertise_peer_urls;
        options.member_name = self.member_name;
        if !self.product_version.is_empty() {
            options.product_version = self.product_version;
        }
        options.request_bytes_max = self.request_bytes_max;
        options.connections_max = self.connections_max;
        options.budget = self.budget.into_core();
        options.watch_progress_notify_interval =
            seconds("watch_progress_notify_interval_s", self.watch_progress_notify_interval_s)?;
        options.auth_token_ttl = seconds("auth_token_ttl_s", self.auth_token_ttl_s)?;
        options.jwt = self.jwt.map(|files| JwtOptions {
            sign_method: files.sign_method,
            public_key_file: files.public_key_file,
            private_key_file: files.private_key_file,
        });
        options.bcrypt_cost = self.bcrypt_cost;
        options.guard = match self.is_guarded {
            None => GuardMode::ByData,
            Some(true) => GuardMode::Always,
            Some(false) => GuardMode::Never,
        };
        options.owner = self.owner.map(|OwnerFile { file, token }| OwnerToken {
            file: file.to_string_lossy().into_owned(),
            token,
        });
        if let Some(tls) = self.tls {
            options.tls_reload_interval = seconds("reload_interval_s", tls.reload_interval_s)?;
            options.tls_handshake_timeout =
                seconds("handshake_timeout_s", tls.handshake_timeout_s)?;
            options.tls = Some(tls.into_files()?);
        }
        Ok(options)
    }
}

impl TlsOptions {
    fn into_files(self) -> PyResult<TlsFiles> {
        let Self { cert_file, key_file, ca_file, client_auth, .. } = self;
        Self::files(cert_file, key_file, ca_file, &client_auth)
    }

    pub(crate) fn files(
        cert_file: PathBuf,
        key_file: PathBuf,
        ca_file: Option<PathBuf>,
        client_auth: &str,
    ) -> PyResult<TlsFiles> {
        let client_auth = client_auth.parse().map_err(|unknown: UnknownClientAuth| {
            errors::bad_argument("client_auth", unknown.to_string())
        })?;
        Ok(TlsFiles { cert_file, key_file, ca_file, client_auth })
    }
}

pub(crate) fn resolve(address: &str) -> PyResult<SocketAddr> {
    let mut found = address.to_socket_addrs().map_err(|error| {
        errors::bad_argument(
            "address",
            format!("{address:?} is not an address to listen on: {error}"),
        )
    })?;
    found.next().ok_or_else(|| {
        errors::bad_argument("address", format!("the host of {address:?} has no address"))
    })
}

pub(crate) fn seconds(field: &str, value: f64) -> PyResult<Duration> {
    Duration::try_from_secs_f64(value)
        .map_err(|_| errors::bad_argument(field, format!("{field} is not a duration: {value}")))
}
