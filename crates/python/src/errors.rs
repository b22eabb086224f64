//! Converts the core's errors to Python: a kind, a text for people, and attributes for programs.

use std::io;

use decube_engine::{
    DumpError, Error, InstallError, OfflineError, OpenError, Point, WatchRejection,
};
use decube_etcd_api::front_end::key_value::OpenError as PostgresError;
use decube_etcd_api::{FrontEndError, ServeError};
use decube_gossip::{GossipError, METADATA_BYTES_MAX};
use decube_replication::{CopyError, StartError};
use decube_snapshot::Stopped;
use pyo3::PyErrArguments;
use pyo3::create_exception;
use pyo3::exceptions::{PyException, PyOSError};
use pyo3::prelude::*;
use pyo3::types::PyDict;

create_exception!(
    decube._native,
    StoreError,
    PyException,
    "Why the engine refused: `args` is kind, message, attributes."
);

type Attributes = Vec<(&'static str, Attribute)>;

#[derive(IntoPyObject)]
enum Attribute {
    Number(i64),
    Text(String),
}

struct Arguments {
    kind: &'static str,
    message: String,
    attributes: Attributes,
}

impl PyErrArguments for Arguments {
    fn arguments(self, py: Python<'_>) -> Py<PyAny> {
        let attributes = PyDict::new(py);
        let told = self
            .attributes
            .into_iter()
            .try_for_each(|(name, value)| attributes.set_item(name, value));
        let arguments = told.and_then(|()| {
            let arguments = (self.kind, self.message, attributes).into_pyobject(py)?;
            Ok(arguments.into_any().unbind())
        });
        // Python is out of memory and has its own error.
        arguments.unwrap_or_else(|error| error.into_value(py).into_any())
    }
}

fn raise(kind: &'static str, message: String, attributes: Attributes) -> PyErr {
    PyErr::new::<StoreError, _>(Arguments { kind, message, attributes })
}

/// An error of the operating system, as the `OSError` that Python raises for its number.
pub(crate) fn of_system(error: &io::Error) -> PyErr {
    let text = error.to_string();
    let Some(number) = error.raw_os_error() else { return PyOSError::new_err(text) };
    let reason = text.split(" (os error").next().unwrap_or_default();
    PyOSError::new_err((number, reason.to_owned()))
}

/// Files that were not read or written completely; `rejected` converts the error of the dump.
pub(crate) fn stopped<E>(stopped: Stopped<E>, rejected: impl FnOnce(&E) -> PyErr) -> PyErr {
    match stopped {
        Stopped::Io(error) => of_system(&error),
        Stopped::Rejected(error) => rejected(&error),
    }
}

pub(crate) fn bad_argument(field: &str, message: impl Into<String>) -> PyErr {
    raise("bad_argument", message.into(), vec![("field", Attribute::Text(field.to_owned()))])
}

/// A call in a process that did not open the store.
pub(crate) fn forked(owner: u32) -> PyErr {
    let message = format!("the store belongs to process {owner}; open one in this process");
    raise("forked", message, vec![("pid", Attribute::Number(owner.into()))])
}

/// A command above the request limit.
pub(crate) fn request_too_large(limit_bytes: usize) -> PyErr {
    raise(
        "request_too_large",
        format!("the request is larger than {limit_bytes} bytes"),
        vec![("limit_bytes", number(limit_bytes))],
    )
}

/// The engine returned the outcome of another kind of command.
pub(crate) fn unexpected(what: &str) -> PyErr {
    raise("internal", format!("the engine answered with {what}"), Vec::new())
}

/// An error of the engine. `request_bytes_max` is a limit that the engine does not know.
pub(crate) fn rejected(error: &Error, request_bytes_max: usize) -> PyErr {
    let (kind, attributes) = match error {
        Error::KeyEmpty => ("key_empty", Vec::new()),
        Error::KeyNotFound => ("key_not_found", Vec::new()),
        Error::ValueProvided => ("value_provided", Vec::new()),
        Error::LeaseProvided => ("lease_provided", Vec::new()),
        Error::TooManyOperations => ("too_many_operations", Vec::new()),
        Error::DuplicateKey => ("duplicate_key", Vec::new()),
        Error::Compacted { compact_revision } => {
            ("compacted", vec![("compact_revision", Attribute::Number(compact_revision.0))])
        }
        Error::FutureRevision { current } => {
            ("future_revision", vec![("current", Attribute::Number(current.0))])
        }
        Error::LeaseNotFound => ("lease_not_found", Vec::new()),
        Error::LeaseExists { id } => ("lease_exists", vec![("lease", Attribute::Number(id.0))]),
        Error::LeaseTtlTooLarge => ("lease_ttl_too_large", Vec::new()),
        Error::Auth(_) => ("denied", Vec::new()),
        Error::NoSpace => ("no_space", Vec::new()),
        Error::TooManyRequests => ("too_many_requests", Vec::new()),
        Error::RequestTooLarge => {
            ("request_too_large", vec![("limit_bytes", number(request_bytes_max))])
        }
        Error::NotPrimary => ("not_primary", Vec::new()),
        Error::NotStandby => ("not_standby", Vec::new()),
        Error::FrameGap { expected } => {
            ("frame_gap", vec![("wanted", Attribute::Number(expected.cast_signed()))])
        }
        Error::RevisionGap { expected } => {
            ("revision_gap", vec![("wanted", Attribute::Number(expected.0))])
        }
        Error::FrameUnfit { sequence, .. } => {
            ("frame_unfit", vec![("sequence", Attribute::Number(sequence.cast_signed()))])
        }
        Error::NoLog => ("no_log", Vec::new()),
        Error::DumpLost { .. } => ("dump_lost", Vec::new()),
        Error::Unreadable { .. } => ("unreadable", Vec::new()),
        Error::Latched { .. } => ("latched", Vec::new()),
        Error::Closed => ("closed", Vec::new()),
    };
    raise(kind, error.to_string(), attributes)
}

/// Invalid bytes of a dump.
pub(crate) fn bad_dump(error: &DumpError) -> PyErr {
    let (kind, attributes) = match error {
        DumpError::Damaged { offset, .. } => ("corrupt", vec![("offset", number(*offset))]),
        DumpError::Newer { found, supported } => (
            "newer_format",
            vec![
                ("found", Attribute::Number((*found).into())),
                ("supported", Attribute::Number((*supported).into())),
            ],
        ),
    };
    raise(kind, error.to_string(), attributes)
}

/// The error for an etcd file that cannot be read.
pub(crate) fn not_of_etcd(error: &decube_etcd_snapshot::Error) -> PyErr {
    use decube_etcd_snapshot::Error;
    match error {
        Error::Io(error) => of_system(error),
        Error::InUse => raise("locked", error.to_string(), Vec::new()),
        Error::Compressed { .. } | Error::Foreign { .. } => bad_argument("file", error.to_string()),
        Error::Damaged { .. } => raise("corrupt", error.to_string(), Vec::new()),
    }
}

/// A store that could not be made from a dump.
pub(crate) fn not_made(error: &OfflineError) -> PyErr {
    let (kind, attributes) = match error {
        OfflineError::Dump(error) => return bad_dump(error),
        OfflineError::Open(error) => return not_opened(error),
        OfflineError::OtherCluster { path, .. } => {
            ("other_cluster", vec![("path", Attribute::Text(path.display().to_string()))])
        }
        OfflineError::LogTooShort { begins, .. } => {
            ("log_too_short", vec![("begins", Attribute::Number(begins.0))])
        }
        OfflineError::DumpTooNew { dump } => ("dump_too_new", point(dump)),
        OfflineError::Unfit { .. } => ("corrupt", Vec::new()),
        OfflineError::LogEnds { reached } => ("log_ends", point(reached)),
    };
    raise(kind, error.to_string(), attributes)
}

fn point(point: &Point) -> Attributes {
    // Rounded up, so that a replay to this time includes the revision.
    let time_us = number(point.wall.as_nanos().div_ceil(1_000));
    vec![
        ("revision", Attribute::Number(point.revision.0)),
        ("time_s", number(point.wall.as_secs())),
        ("time_us", time_us),
    ]
}

/// A dump that could not be installed.
pub(crate) fn not_installed(error: &InstallError) -> PyErr {
    match error {
        InstallError::Dump(error) => bad_dump(error),
        InstallError::Io(failure) => {
            let path = Attribute::Text(failure.path.display().to_string());
            io_failed(&failure.to_string(), &failure.source, vec![("path", path)])
        }
        InstallError::Rejected(error) => rejected(error, 0),
        InstallError::Moved | InstallError::Overtaken => {
            raise("moved", error.to_string(), Vec::new())
        }
    }
}

/// A store that cannot be opened.
pub(crate) fn not_opened(error: &OpenError) -> PyErr {
    let path = |path: &std::path::Path| ("path", Attribute::Text(path.display().to_string()));
    let (kind, attributes) = match error {
        OpenError::Locked { path: at, pid } => {
            ("locked", vec![path(at), ("pid", Attribute::Number((*pid).into()))])
        }
        OpenError::Corrupt { path: at, offset, .. } => {
            ("corrupt", vec![path(at), ("offset", number(*offset))])
        }
        OpenError::NotEmpty { path: at } => ("not_empty", vec![path(at)]),
        OpenError::NewerFormat { path: at, found, supported } => (
            "newer_format",
            vec![
                path(at),
                ("found", Attribute::Number((*found).into())),
                ("supported", Attribute::Number((*supported).into())),
            ],
        ),
        OpenError::Io { operation, path: at, source } => {
            return io_failed(
                &error.to_string(),
                source,
                vec![path(at), ("operation", Attribute::Text((*operation).to_owned()))],
            );
        }
        OpenError::Promotion { source } => return not_installed(source),
        OpenError::Thread { source, .. } => {
            return io_failed(&error.to_string(), source, Vec::new());
        }
    };
    raise(kind, error.to_string(), attributes)
}

/// A watch that could not be created.
pub(crate) fn watch_rejected(rejection: WatchRejection, compact_revision: i64) -> PyErr {
    let (kind, attributes) = match rejection {
        WatchRejection::EmptyRange => ("watch_range_empty", Vec::new()),
        WatchRejection::NegativeStart => {
            ("compacted", vec![("compact_revision", Attribute::Number(compact_revision.max(0)))])
        }
        WatchRejection::TooManyWatchers => ("too_many_watchers", Vec::new()),
        WatchRejection::Closed => ("closed", Vec::new()),
        WatchRejection::DuplicateId => return unexpected("a watch of ours that it has already"),
    };
    raise(kind, rejection.to_string(), attributes)
}

/// A port that could not be opened.
pub(crate) fn not_served(error: &ServeError) -> PyErr {
    let (address, source) = match error {
        ServeError::AddressInUse { address } => {
            let attributes = vec![("address", Attribute::Text(address.to_string()))];
            return raise("address_in_use", error.to_string(), attributes);
        }
        ServeError::Listen { address, source } | ServeError::Start { address, source } => {
            (address, source)
        }
        ServeError::Jwt(_) => return bad_argument("auth_token", error.to_string()),
        ServeError::Tls(_) => return bad_argument("tls", error.to_string()),
    };
    let attributes = vec![("address", Attribute::Text(address.to_string()))];
    io_failed(&error.to_string(), source, attributes)
}

/// A front end that cannot start.
pub(crate) fn no_front_end(error: &FrontEndError) -> PyErr {
    match error {
        FrontEndError::Threads(source) => io_failed(&error.to_string(), source, Vec::new()),
        FrontEndError::Tls(_) => bad_argument("store.cert_file", error.to_string()),
        FrontEndError::Cluster(decube_etcd_api::front_end::Error::Unsupported { .. }) => {
            bad_argument("store.endpoints", error.to_string())
        }
        FrontEndError::Postgres(PostgresError::Invalid(_)) => {
            bad_argument("store.url", error.to_string())
        }
        FrontEndError::Postgres(PostgresError::RolledBack(_)) => {
            raise("rolled_back", error.to_string(), Vec::new())
        }
        FrontEndError::Cluster(_) | FrontEndError::Postgres(_) => {
            raise("unreachable", error.to_string(), Vec::new())
        }
        FrontEndError::Serve(error) => not_served(error),
    }
}

/// Replication that cannot start.
pub(crate) fn not_replicated(error: &StartError) -> PyErr {
    match error {
        StartError::AddressInUse { address } => {
            let attributes = vec![("address", Attribute::Text(address.to_string()))];
            raise("address_in_use", error.to_string(), attributes)
        }
        StartError::Listen { source, .. } | StartError::Start { source } => {
            io_failed(&error.to_string(), source, Vec::new())
        }
        StartError::NoProof => bad_argument("token", error.to_string()),
        StartError::NoRole => bad_argument("role", error.to_string()),
    }
}

/// A member that cannot gossip, or rejected a call.
pub(crate) fn not_gossiping(error: &GossipError) -> PyErr {
    let text = error.to_string();
    match error {
        GossipError::AddressInUse { address, .. } => {
            let attributes = vec![("address", Attribute::Text(address.to_string()))];
            raise("address_in_use", text, attributes)
        }
        GossipError::Listen { address, source, .. } => {
            let attributes = vec![("address", Attribute::Text(address.to_string()))];
            io_failed(&text, source, attributes)
        }
        GossipError::Failed => raise("internal", text, Vec::new()),
        GossipError::Start { source } => io_failed(&text, source, Vec::new()),
        GossipError::Advertise { .. } => bad_argument("advertise", text),
        GossipError::Timing => bad_argument("probe_timeout_s", text),
        GossipError::Keys => bad_argument("keys", text),
        GossipError::MetadataTooLarge => {
            raise("request_too_large", text, vec![("limit_bytes", number(METADATA_BYTES_MAX))])
        }
    }
}

/// A change of the role to the current one.
pub(crate) fn role_held(role: &str) -> PyErr {
    raise("role_held", format!("this server is already a {role}"), Vec::new())
}

/// A promotion of a standby that lacks data.
pub(crate) fn copy_missing(missing: String) -> PyErr {
    raise("copy_missing", missing, Vec::new())
}

/// Revisions were sent to a standby that receives them from its primary.
pub(crate) fn fed(error: &CopyError) -> PyErr {
    raise("fed", error.to_string(), Vec::new())
}

/// A failed operation of the operating system.
pub(crate) fn io_failed_at(operation: &str, source: &io::Error) -> PyErr {
    io_failed(operation, source, Vec::new())
}

fn io_failed(what: &str, source: &io::Error, mut attributes: Attributes) -> PyErr {
    if let Some(errno) = source.raw_os_error() {
        attributes.push(("errno", Attribute::Number(errno.into())));
    }
    raise("io", format!("{what}: {source}"), attributes)
}

fn number(value: impl TryInto<i64>) -> Attribute {
    Attribute::Number(value.try_into().unwrap_or(i64::MAX))
}
