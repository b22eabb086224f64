//! etcd's errors. Clients compare the text, so code and text are exactly etcd's.

use std::time::Duration;

use decube_engine::{AuthError, Error};
use tonic::{Code, Status};

/// Error for reads below the compaction and for watchers with a negative start revision.
pub(crate) const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";

/// Converts an engine error to etcd's.
pub(crate) fn rejection(error: &Error) -> Status {
    let (code, text) = match error {
        Error::KeyEmpty => (Code::InvalidArgument, "etcdserver: key is not provided"),
        Error::KeyNotFound => (Code::InvalidArgument, "etcdserver: key not found"),
        Error::ValueProvided => (Code::InvalidArgument, "etcdserver: value is provided"),
        Error::LeaseProvided => (Code::InvalidArgument, "etcdserver: lease is provided"),
        Error::TooManyOperations => {
            (Code::InvalidArgument, "etcdserver: too many operations in txn request")
        }
        Error::DuplicateKey => {
            (Code::InvalidArgument, "etcdserver: duplicate key given in txn request")
        }
        Error::Compacted { .. } => (Code::OutOfRange, COMPACTED),
        Error::FutureRevision { .. } => {
            (Code::OutOfRange, "etcdserver: mvcc: required revision is a future revision")
        }
        Error::LeaseNotFound => (Code::NotFound, "etcdserver: requested lease not found"),
        Error::LeaseExists { .. } => (Code::FailedPrecondition, "etcdserver: lease already exists"),
        Error::LeaseTtlTooLarge => (Code::OutOfRange, "etcdserver: too large lease TTL"),
        Error::Auth(error) => return auth(*error),
        Error::NoSpace => (Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded"),
        Error::TooManyRequests => (Code::ResourceExhausted, "etcdserver: too many requests"),
        Error::RequestTooLarge => return request_too_large(),
        Error::DumpLost { .. } => (Code::Unavailable, "etcdserver: snapshot was interrupted"),
        // Makes clients try the other endpoints, as during an election.
        Error::NotPrimary => return no_leader(),
        Error::NotStandby
        | Error::FrameGap { .. }
        | Error::RevisionGap { .. }
        | Error::FrameUnfit { .. }
        | Error::NoLog => (Code::FailedPrecondition, "etcdserver: not leader"),
        // A store that cannot write is like a cluster without a healthy disk: clients may retry
        // later or with another endpoint.
        Error::Unreadable { .. } => (Code::DataLoss, "etcdserver: corrupt cluster"),
        Error::Latched { .. } => (Code::Unavailable, "etcdserver: unhealthy cluster"),
        Error::Closed => return stopped(),
    };
    Status::new(code, text)
}

/// Converts an error about users, roles and permissions.
pub(crate) fn auth(error: AuthError) -> Status {
    let code = match error {
        AuthError::RootUserMissing
        | AuthError::RootRoleMissing
        | AuthError::UserExists
        | AuthError::UserNotFound
        | AuthError::RoleExists
        | AuthError::RoleNotFound
        | AuthError::RoleNotGranted
        | AuthError::PermissionNotGranted => Code::FailedPrecondition,
        AuthError::UserEmpty
        | AuthError::RoleEmpty
        | AuthError::PermissionNotGiven
        | AuthError::InvalidManagement
        | AuthError::OldRevision => Code::InvalidArgument,
        AuthError::PermissionDenied => Code::PermissionDenied,
        AuthError::InvalidToken => Code::Unauthenticated,
    };
    Status::new(code, format!("etcdserver: {error}"))
}

/// A request for a token while authentication is off.
pub(crate) fn auth_not_enabled() -> Status {
    Status::failed_precondition("etcdserver: authentication is not enabled")
}

/// Ends streams from before authentication was enabled. Clients open them again, with a user.
pub(crate) fn users_required() -> Status {
    Status::unavailable("etcdserver: authentication was enabled")
}

/// A wrong name or password.
pub(crate) fn auth_failed() -> Status {
    Status::invalid_argument("etcdserver: authentication failed, invalid user ID or password")
}

/// A password for a user without one. etcd does not translate this error.
pub(crate) fn no_password_user() -> Status {
    Status::unknown("auth: authentication failed, password was given for no password user")
}

/// A request for a token without the key to sign it. etcd does not translate this error.
pub(crate) fn verify_only() -> Status {
    Status::unknown("auth: token signing attempted with verify-only key")
}

/// A sort order or target that etcd does not know.
pub(crate) fn invalid_sort_option() -> Status {
    Status::invalid_argument("etcdserver: invalid sort option")
}

/// A range stream with a sort order.
pub(crate) fn stream_of_sorted() -> Status {
    Status::unimplemented("RangeStream does not support custom sort orders")
}

/// A range stream with revision filters.
pub(crate) fn stream_of_filtered() -> Status {
    Status::unimplemented("RangeStream does not support revision filters")
}

/// An enum value that etcd does not define.
pub(crate) fn unknown(what: &str, number: i32) -> Status {
    Status::invalid_argument(format!("etcdserver: unknown {what} {number}"))
}

/// The CORRUPT alarm stops all writes of etcd. It reports members that differ, which one member
/// cannot detect.
pub(crate) fn corrupt_alarm_rejected() -> Status {
    Status::unimplemented("etcdserver: the alarm CORRUPT cannot be raised on a store of one member")
}

/// A request for keys that access control protects. etcd's text is the beginning.
pub(crate) fn protected() -> Status {
    Status::permission_denied(
        "etcdserver: permission denied: access control is on, so keys below /decube/ are only for \
         clients with an administrator's certificate (O=system:masters)",
    )
}

/// A write of a job or a run without access control.
pub(crate) fn commands() -> Status {
    Status::permission_denied(
        "etcdserver: permission denied: jobs, runs and schedules are written by DeCube's REST and \
         gRPC APIs, not on this port",
    )
}

/// A write of a secret by which servers know each other.
pub(crate) fn secrets() -> Status {
    Status::permission_denied(
        "etcdserver: permission denied: only DeCube itself writes the secrets of its servers",
    )
}

/// A write that was not executed, because the protection of its keys changed in the meantime.
pub(crate) fn protection_changed() -> Status {
    Status::unavailable("etcdserver: the protection of keys below /decube/ has changed: try again")
}

/// An object of the Kubernetes API, or a write of a pod, without access control.
pub(crate) fn objects() -> Status {
    Status::permission_denied(
        "etcdserver: permission denied: the store has objects of the Kubernetes API, so keys below \
         /decube/kubernetes/ and writes below /decube/pods/ need an administrator's certificate \
         (O=system:masters); use kubectl, or `decube snapshots` for backups",
    )
}

/// An anonymous request for keys that the orchestrator or jobs trust, or for their lease.
pub(crate) fn guarded_keys() -> Status {
    Status::permission_denied(
        "etcdserver: permission denied: the store has jobs or objects of the Kubernetes API, and \
         the request reaches protected keys below /decube/ or their lease: leave them out, run \
         `decube kv` as the owner of the server, or use an administrator's certificate \
         (O=system:masters)",
    )
}

/// An anonymous call that administers a guarded store.
pub(crate) fn guarded_store() -> Status {
    Status::permission_denied(
        "etcdserver: permission denied: the store has jobs or objects of the Kubernetes API, so \
         this call needs the owner of the server or an administrator's certificate \
         (O=system:masters); see `decube manual etcd-differences`",
    )
}

/// A write above the request limit.
pub(crate) fn request_too_large() -> Status {
    Status::invalid_argument("etcdserver: request is too large")
}

pub(crate) fn member_not_found() -> Status {
    Status::not_found("etcdserver: member not found")
}

/// Peer URLs that etcd does not accept.
pub(crate) fn bad_member_urls() -> Status {
    Status::invalid_argument("etcdserver: given member URLs are invalid")
}

/// Peer URLs of another member.
pub(crate) fn peer_urls_exist() -> Status {
    Status::failed_precondition("etcdserver: Peer URLs already exists")
}

/// A change after which too few members would run.
pub(crate) fn not_enough_started_members() -> Status {
    Status::failed_precondition(
        "etcdserver: re-configuration failed due to not enough started members",
    )
}

/// A second learner.
pub(crate) fn too_many_learners() -> Status {
    Status::failed_precondition("etcdserver: too many learner members in cluster")
}

/// A promotion of a voting member.
pub(crate) fn not_a_learner() -> Status {
    Status::failed_precondition("etcdserver: can only promote a learner member")
}

/// A promotion of a learner that has not started.
pub(crate) fn learner_not_ready() -> Status {
    Status::failed_precondition(
        "etcdserver: can only promote a learner member which is in sync with leader",
    )
}

/// A request for the leader at another member.
pub(crate) fn not_leader() -> Status {
    Status::failed_precondition("etcdserver: not leader")
}

/// A new leader that does not exist.
pub(crate) fn bad_transferee() -> Status {
    Status::failed_precondition("etcdserver: bad leader transferee")
}

/// A downgrade to a text that is not a version.
pub(crate) fn bad_downgrade_format() -> Status {
    Status::invalid_argument("etcdserver: wrong downgrade target version format")
}

/// A downgrade to another version than the previous one.
pub(crate) fn bad_downgrade_target() -> Status {
    Status::invalid_argument("etcdserver: invalid downgrade target version")
}

/// A second downgrade.
pub(crate) fn downgrade_in_progress() -> Status {
    Status::failed_precondition("etcdserver: cluster has a downgrade job in progress")
}

/// The server stops; clients reconnect.
pub(crate) fn stopped() -> Status {
    Status::unavailable("etcdserver: server stopped")
}

/// No reachable member takes writes; clients try other endpoints.
pub(crate) fn no_leader() -> Status {
    Status::unavailable("etcdserver: no leader")
}

/// The connection broke before the response, so the call may or may not have been executed.
pub(crate) fn connection_lost() -> Status {
    Status::unavailable("etcdserver: request timed out, possibly due to connection lost")
}

/// The client ended a watch stream.
pub(crate) fn watch_canceled() -> Status {
    Status::cancelled("etcdserver: watch canceled")
}

/// A message above gRPC's own limit, with the text of etcd's gRPC library.
pub(crate) fn message_too_large(length: usize, limit: usize) -> Status {
    Status::resource_exhausted(format!(
        "grpc: received message larger than max ({length} vs. {limit})"
    ))
}

/// The rest of a message did not arrive in time.
pub(crate) fn message_too_late(timeout: Duration) -> Status {
    Status::deadline_exceeded(format!("grpc: the rest of a message did not arrive in {timeout:?}"))
}

/// Too many requests at a time; clients retry later.
pub(crate) fn too_many_requests() -> Status {
    rejection(&Error::TooManyRequests)
}

/// An etcd method that this version does not serve.
pub(crate) fn unimplemented(path: &str) -> Status {
    match path.trim_start_matches('/').split_once('/') {
        Some((service, method)) => {
            Status::unimplemented(format!("unknown method {method} for service {service}"))
        }
        None => Status::unimplemented(format!("malformed method name: {path:?}")),
    }
}
