//! Converts Kubernetes objects between JSON and protobuf, by the table of their types.
//!
//! Both directions write their output while they read their input, and build no tree. In protobuf,
//! an object is the bytes `k8s\0` and a `runtime.Unknown` message, which has the object's
//! `apiVersion`, its `kind` and its own message.

mod brackets;
mod json;
mod schema;
mod to_json;
mod to_protobuf;
mod wire;

pub use json::json_value_end;
pub use schema::Schema;
pub use to_protobuf::watch_frame;

const MAGIC: &[u8] = b"k8s\0";
/// Levels of nesting, as for JSON requests. It also bounds the recursion.
const DEPTH_MAX: usize = 128;

/// Why an object cannot be converted.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The input is not what its format allows.
    #[error("{0}")]
    Malformed(&'static str),
    /// The table has no such kind. It is written as `apps/v1 Deployment`.
    #[error("no kind {0} is registered")]
    UnknownKind(String),
    /// The input has more than 128 levels.
    #[error("it is nested too deeply: at most {DEPTH_MAX} levels are allowed")]
    TooDeep,
}

type Result<T> = std::result::Result<T, Error>;

fn one_level_deeper(depth: usize) -> Result<usize> {
    if depth < DEPTH_MAX { Ok(depth + 1) } else { Err(Error::TooDeep) }
}
