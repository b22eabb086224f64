//! Why a file cannot be read.

use std::io;

/// An error of reading a file of etcd.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The system refuses to read it.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// It is packed.
    #[error("it is compressed with {program}: unpack it first")]
    Compressed {
        /// The program that unpacks it.
        program: &'static str,
    },
    /// It is not etcd's.
    #[error("it is not a database or a snapshot of etcd: {reason}")]
    Foreign {
        /// The kind of file, or the part that is missing.
        reason: &'static str,
    },
    /// A running etcd has locked it.
    #[error("an etcd is running on it: use `etcdctl snapshot save`, or stop that etcd first")]
    InUse,
    /// Its content is not what was written.
    #[error("it is damaged: {reason}")]
    Damaged {
        /// A description of the damage.
        reason: String,
    },
}

impl From<decube_bbolt::Error> for Error {
    fn from(error: decube_bbolt::Error) -> Self {
        match error {
            decube_bbolt::Error::Io(error) => Self::Io(error),
            decube_bbolt::Error::Foreign => Self::Foreign { reason: "bbolt's header is missing" },
            damaged => Self::Damaged { reason: damaged.to_string() },
        }
    }
}
