//! Ordered, transactional key-value engines, which may be shared by many processes.
//!
//! [`KeyValue`] is the whole interface. `tests/contract.rs` checks its guarantees on every engine,
//! so a further engine is one module here and one entry in that file's list.
//!
//! [`Postgres`] is a PostgreSQL database, and [`Tikv`] a TiKV cluster. [`Memory`] keeps everything
//! in this process, for tests.

#![forbid(unsafe_code)]

mod memory;
mod postgres;
mod tikv;

use std::future::{Future, ready};
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;

pub use decube_tls as tls;
pub use memory::Memory;
pub use postgres::{OpenError, Postgres, PostgresOptions};
pub use tikv::{Tikv, TikvOptions};

/// A timestamp of the storage engine. Later ones are larger.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(pub u64);

/// The future response of an engine.
pub type Pending<'a, T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send + 'a>>;

/// An engine. Clients in any number of processes may use it at the same time.
///
/// 1. *Order*: a new timestamp is not smaller than any earlier one, or than that of a batch whose
///    commit was acknowledged before. A batch's timestamp is larger than all earlier ones.
/// 2. *Snapshots*: reads at a timestamp see all batches that were committed up to it, whole, and
///    nothing else. Reading again returns the same, for at least a minute, or else fails.
/// 3. *Conditions*: a batch is written only if none of its keys was written after the timestamp
///    that the batch was prepared at. Otherwise it fails with [`Error::Conflict`].
/// 4. *Atomicity*: a batch is written as a whole or not at all, also if its writer dies.
/// 5. *Durability*: a batch whose commit was acknowledged is never lost.
pub trait KeyValue: Send + Sync + 'static {
    /// Returns a new timestamp.
    fn timestamp(&self) -> Pending<'_, Timestamp>;

    /// Reads keys at a timestamp; the values are in the order of the keys.
    fn get(&self, keys: Vec<Bytes>, at: Timestamp) -> Pending<'_, Vec<Option<Bytes>>>;

    /// Reads the first pairs of a range at a timestamp, in order of their keys. It returns fewer
    /// than the limit only if the range has no more.
    fn scan(&self, scan: Scan, at: Timestamp) -> Pending<'_, Vec<(Bytes, Bytes)>>;

    /// Writes a batch that was prepared at a timestamp, and returns the timestamp from which on
    /// reads see it. Each timestamp may be used for one batch. A key may occur once, and values are
    /// not empty.
    fn commit(&self, prepared: Timestamp, writes: Vec<Write>) -> Pending<'_, Timestamp>;

    /// Lets the engine remove versions that no snapshot needs any more, if it does not by itself.
    /// All keys of the caller begin with `prefix`. One client calls this regularly.
    fn collect_garbage(&self, _prefix: Bytes) -> Pending<'_, ()> {
        Box::pin(ready(Ok(())))
    }

    /// When an operator has last accepted a loss of batches, in microseconds since the engine was
    /// created; 0: never. It is constant: after another one, this client only fails.
    fn epoch(&self) -> u64 {
        0
    }
}

/// A page of a range.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scan {
    /// The first key.
    pub start: Bytes,
    /// The end, exclusive. Empty: there is none.
    pub end: Bytes,
    /// Maximum number of pairs.
    pub limit: u32,
    /// Return empty values.
    pub keys_only: bool,
}

/// A change of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    /// The key.
    pub key: Bytes,
    /// Its new value; `None` deletes the key.
    pub value: Option<Bytes>,
}

/// The error of a storage engine operation.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// A key of the batch was written after its timestamp. Nothing was written.
    #[error("another writer changed a key of the batch")]
    Conflict,
    /// The batch is larger than the engine accepts. Nothing was written.
    #[error("the batch is too large for the storage cluster")]
    TooLarge,
    /// The engine did not respond in time. Nothing was written, and nothing will be.
    #[error("the storage cluster does not answer: {reason}")]
    Unavailable { reason: Arc<str> },
    /// The engine is configured in a way that this client cannot use. Nothing was written.
    #[error("{reason}")]
    Unsupported { reason: &'static str },
    /// The engine has lost acknowledged batches. Nothing was written.
    #[error("{reason}")]
    RolledBack { reason: &'static str },
    /// The batch may be written. Its first key, read at a new timestamp, shows whether it is.
    #[error("it is unknown whether the batch was written: {reason}")]
    Unknown { reason: Arc<str> },
}
