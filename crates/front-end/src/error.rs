//! Why a request failed.

use std::sync::Arc;

/// The error of a request.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The request is invalid, in general or at the current revision. Nothing was changed.
    #[error(transparent)]
    Rejected(#[from] decube_engine::Error),
    /// Another server writes. Nothing was changed.
    #[error("another server orders the writes")]
    NotLeader,
    /// The engine does not respond. Nothing was changed.
    #[error("{reason}")]
    Unavailable { reason: Arc<str> },
    /// The engine is configured in a way that cannot be used. Nothing was changed.
    #[error("{reason}")]
    Unsupported { reason: &'static str },
    /// The outcome of a write is unknown, because the engine did not respond.
    #[error("{reason}")]
    Unknown { reason: Arc<str> },
}

impl From<decube_key_value::Error> for Error {
    fn from(error: decube_key_value::Error) -> Self {
        use decube_key_value::Error as Engine;
        match error {
            Engine::TooLarge => decube_engine::Error::RequestTooLarge.into(),
            Engine::Unsupported { reason } => Self::Unsupported { reason },
            Engine::Unknown { .. } => Self::Unknown { reason: error.to_string().into() },
            Engine::Conflict | Engine::Unavailable { .. } | Engine::RolledBack { .. } => {
                Self::Unavailable { reason: error.to_string().into() }
            }
        }
    }
}
