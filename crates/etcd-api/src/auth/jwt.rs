//! JSON Web Tokens, with the claims of etcd's: `username`, `revision` and `exp`.
//!
//! A token is valid until it expires or until any user or role changes: then its revision is old.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use decube_engine::{Auth, AuthCaller, Clock, SystemClock, User};
use serde_json::{Value, json};
use tonic::Status;

use super::jwt_keys::{Keys, SignMethod};
use super::simple::{decode, encode};
use crate::status;

/// The settings of JSON Web Tokens.
#[derive(Clone, Debug, Default)]
pub struct JwtOptions {
    /// The name of the algorithm, for example `RS256`.
    pub sign_method: String,
    /// A PEM file. Not needed with the private key.
    pub public_key_file: Option<PathBuf>,
    /// A PEM file, or any bytes for an algorithm with a shared key. Without it, the server only
    /// verifies tokens that others issued.
    pub private_key_file: Option<PathBuf>,
}

/// Why tokens cannot be signed or verified with these settings.
#[derive(Debug, thiserror::Error)]
pub enum JwtError {
    /// The algorithm is unknown.
    #[error("unknown algorithm {0:?} for tokens; use HS256, RS256, PS256, ES256, EdDSA or similar")]
    SignMethod(String),
    /// No file is set.
    #[error("tokens need the file of a key")]
    NoKey,
    /// A file cannot be read.
    #[error("cannot read {}", path.display())]
    Read { path: PathBuf, source: io::Error },
    /// A file has no suitable key.
    #[error("{} has no {expected}", path.display())]
    Unsuitable { path: PathBuf, expected: &'static str },
    /// The two keys do not belong together.
    #[error("{} is not the public key of {}", public.display(), private.display())]
    Mismatch { public: PathBuf, private: PathBuf },
}

pub(crate) struct Jwt {
    ttl: Duration,
    clock: SystemClock,
    method: SignMethod,
    keys: Keys,
}

impl Jwt {
    pub(super) fn open(options: &JwtOptions, ttl: Duration) -> Result<Self, JwtError> {
        let name = &options.sign_method;
        let method = SignMethod::find(name).ok_or_else(|| JwtError::SignMethod(name.clone()))?;
        let read = |path: &Path| {
            let content = std::fs::read(path);
            content.map_err(|source| JwtError::Read { path: path.to_owned(), source })
        };
        let load = |path: &Option<PathBuf>| {
            path.as_deref().map(|path| Ok((path.to_owned(), read(path)?))).transpose()
        };
        let (private, public) = (load(&options.private_key_file)?, load(&options.public_key_file)?);
        let keys = Keys::read(&method, private, public)?;
        Ok(Self { ttl, clock: SystemClock::new(), method, keys })
    }

    pub(super) fn issue(&self, auth: &Auth, user: &User) -> Result<String, Status> {
        let expires_s = (self.clock.wall() + self.ttl).as_secs();
        let header = json!({"alg": self.method.name, "typ": "JWT"}).to_string();
        let claims = json!({
            "exp": expires_s,
            "revision": auth.revision(),
            "username": user.name,
        });
        let signed =
            format!("{}.{}", encode(header.as_bytes()), encode(claims.to_string().as_bytes()));
        let signature = self.keys.sign(signed.as_bytes()).ok_or_else(status::verify_only)?;
        Ok(format!("{signed}.{}", encode(&signature)))
    }

    /// The user of a token; `None` if the token is invalid.
    pub(super) fn verify(&self, token: &str) -> Option<AuthCaller> {
        let (signed, signature) = token.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        let header: Value = serde_json::from_slice(&decode(header)?).ok()?;
        let method = header.get("alg")?.as_str()?;
        if method != self.method.name || !self.keys.verify(signed.as_bytes(), &decode(signature)?) {
            return None;
        }
        let claims: Value = serde_json::from_slice(&decode(claims)?).ok()?;
        let now_s = self.clock.wall().as_secs_f64();
        let in_time = |name: &str, holds: fn(f64, f64) -> bool| match claims.get(name) {
            Some(time) => time.as_f64().is_some_and(|time_s| holds(now_s, time_s)),
            None => true,
        };
        let lives =
            in_time("exp", |now, end| now < end) && in_time("nbf", |now, start| now >= start);
        let name = claims.get("username")?.as_str()?.to_owned();
        let revision = claims.get("revision")?.as_u64()?;
        lives.then_some(AuthCaller { name, revision, ..AuthCaller::default() })
    }
}
