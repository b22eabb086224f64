//! etcd's services and gRPC health checks. Each call converts the request, calls the engine, and
//! converts the result.

mod auth;
mod cluster;
pub(crate) mod coordination;
mod downgrade;
mod health;
mod keep_alive;
mod kv;
mod lease;
mod maintenance;
mod range_stream;
mod snapshot;
mod watch;

use decube_engine::Outcome;
use tonic::Status;

pub(crate) use auth::{
    auth_status, authenticate, change_auth, grant, role_get, role_list, user_add,
    user_change_password, user_get, user_list,
};
pub(crate) use cluster::{member_add, member_list, member_promote, member_remove, member_update};
pub(crate) use downgrade::{downgrade, move_leader};
pub(crate) use health::{health_check, health_list, health_watch};
pub(crate) use keep_alive::{EngineRenewer, Renewed, Renewer, keep_alive};
pub(crate) use kv::{compact, delete_range, is_key_not_found, put, range, txn};
pub(crate) use lease::{lease_grant, lease_leases, lease_revoke, lease_time_to_live};
pub(crate) use maintenance::{
    alarm, alarm_kind, alarm_member, alarm_name, alarm_text, defragment, hash, hash_kv, leader,
    member_status,
};
pub(crate) use range_stream::{check_stream, in_chunks, range_stream};
pub(crate) use snapshot::snapshot;
pub(crate) use watch::{
    Outgoing, ProgressNotices, WatcherCharges, rejection as watch_rejection, split, watch,
};

/// The engine's response belongs to another command, which is a bug.
pub(crate) fn mismatched(outcome: &Outcome) -> Status {
    tracing::error!(?outcome, "the engine's answer does not fit the command");
    Status::internal("the store's answer does not fit the request")
}
