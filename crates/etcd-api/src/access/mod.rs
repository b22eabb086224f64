//! Denies clients access to the keys of stored objects: identifies the caller, and applies the
//! rules of [`Protection`].
//!
//! The state on which the rules depend is a part of the data. So protection begins with the
//! transaction that writes it, and a standby or a restored store has it as soon as it has the data
//! that it protects.
//!
//! The port never writes the secrets: only the process of the primary chooses them. So a value that
//! a client knows cannot be one of them (`decube.access.server_secrets`).
//!
//! All checks are a comparison of keys, unless the request reaches `/decube/` or names a lease.

mod checks;
mod hidden;
mod keys;
mod owner;
mod protection;
mod reach;
mod revocations;

use std::sync::Arc;

use decube_engine::{Auth, Engine, Record};
use decube_tls::ClientName;
use http::{HeaderMap, HeaderName, HeaderValue};

pub(crate) use self::hidden::retain_visible;
pub(crate) use self::keys::SECRETS;
pub(crate) use self::owner::LOCAL_ACCESS;
pub use self::owner::OwnerToken;
pub(crate) use self::protection::{Principal, Protection, administers, confirm_hidden};
pub(crate) use self::reach::{KeyAccess, Reach};
pub use self::revocations::Revocations;
use crate::auth;
use crate::options::ServeOptions;

/// The header in which servers show the secret.
static SECRET: HeaderName = HeaderName::from_static("decube-server-secret");

/// The header in which the owner shows its token. With the secret, it marks a call that another
/// server forwards for its own owner.
static OWNER: HeaderName = HeaderName::from_static("decube-owner-token");

/// Marks calls that a standby forwards for its clients. They are not forwarded again: two members
/// may each take the other one for the primary.
pub(crate) static FORWARDED: HeaderName = HeaderName::from_static("decube-forwarded");

/// Marks the calls of a client that copies a store, for which a partial result is worse than none.
static ALL_KEYS: HeaderName = HeaderName::from_static("decube-all-keys");

/// The headers with the token of an etcd user.
static TOKENS: [HeaderName; 2] = [HeaderName::from_static("token"), http::header::AUTHORIZATION];

/// The user of a forwarded call, and the proof that a server of this store sends a call.
static USER: HeaderName = HeaderName::from_static("decube-etcd-user");
static PROOF: HeaderName = HeaderName::from_static("decube-etcd-proof");

/// The group of administrators, an organization in their certificates.
const ADMINISTRATORS: &str = "system:masters";

/// The credentials of an etcd user, from the request headers.
struct Credentials {
    token: Option<HeaderValue>,
    /// The user that a standby read from its client's certificate.
    user: Option<HeaderValue>,
    proof: Option<HeaderValue>,
}

/// The sender of a call.
#[derive(Clone)]
pub(crate) struct Caller {
    /// The user in the certificate of the connection.
    name: Option<Arc<ClientName>>,
    secret: Option<HeaderValue>,
    owner_token: Option<HeaderValue>,
    credentials: Option<Arc<Credentials>>,
    /// The certificate is that of a standby, and says nothing about the standby's client.
    pub(crate) is_forwarded: bool,
    /// Its ranges and watches are rejected if they would leave out keys.
    pub(crate) needs_all_keys: bool,
}

impl Caller {
    pub(crate) fn of(name: Option<&Arc<ClientName>>, headers: &HeaderMap) -> Self {
        Self {
            name: name.cloned(),
            secret: headers.get(&SECRET).cloned(),
            owner_token: headers.get(&OWNER).cloned(),
            credentials: None,
            is_forwarded: headers.contains_key(&FORWARDED),
            needs_all_keys: headers.contains_key(&ALL_KEYS),
        }
    }

    /// The same caller, for reads that must be complete.
    pub(crate) fn needing_all_keys(&self) -> Self {
        Self { needs_all_keys: true, ..self.clone() }
    }

    /// Keeps the headers about an etcd user, which are needed only while authentication is on.
    pub(crate) fn read_credentials(&mut self, headers: &HeaderMap) {
        self.credentials = Some(Arc::new(Credentials {
            token: TOKENS.iter().find_map(|name| headers.get(name)).cloned(),
            user: headers.get(&USER).cloned(),
            proof: headers.get(&PROOF).cloned(),
        }));
    }

    /// The caller's authenticated identity. `secret` is the secret that the store's servers share.
    pub(crate) fn principal(&self, secret: Option<&[u8]>, options: &ServeOptions) -> Principal {
        let shows = |header: &Option<HeaderValue>, expected: Option<&[u8]>| {
            let both = header.as_ref().zip(expected);
            both.is_some_and(|(shown, expected)| are_equal(shown.as_bytes(), expected))
        };
        let owner_token = options.owner.as_ref().map(|owner| owner.token.as_bytes());
        if self.is_administrator() {
            Principal::Administrator
        } else if shows(&self.secret, secret) {
            if self.owner_token.is_some() { Principal::Owner } else { Principal::Server }
        } else if shows(&self.owner_token, owner_token) {
            Principal::Owner
        } else {
            Principal::Anonymous
        }
    }

    /// Whether a server of this store sends the call for itself.
    pub(crate) fn is_server(&self, auth: &Auth) -> bool {
        !self.is_forwarded && self.has_proof(auth)
    }

    fn has_proof(&self, auth: &Auth) -> bool {
        let shown = self.credentials.as_ref().and_then(|shown| shown.proof.as_ref());
        let proof = auth::proof(auth);
        shown.zip(proof).is_some_and(|(shown, proof)| are_equal(shown.as_bytes(), proof.as_bytes()))
    }

    /// The token of the etcd user.
    pub(crate) fn token(&self) -> Option<&str> {
        let token = self.credentials.as_ref()?.token.as_ref()?.to_str().ok()?;
        Some(token.strip_prefix("Bearer ").unwrap_or(token))
    }

    /// The etcd user in the client's certificate.
    pub(crate) fn certified_user(&self, auth: &Auth) -> Option<String> {
        if self.is_forwarded {
            let user = self.credentials.as_ref()?.user.as_ref().filter(|_| self.has_proof(auth))?;
            return user.to_str().ok().map(str::to_owned);
        }
        self.certified_name()
    }

    /// The user in the certificate of the connection.
    pub(crate) fn certified_name(&self) -> Option<String> {
        self.name.as_ref().filter(|name| name.is_valid()).map(|name| name.user.clone())
    }

    /// Whether headers may name a user. If not, only the certificate does.
    pub(crate) fn may_be_in(headers: &HeaderMap) -> bool {
        TOKENS.iter().chain([&SECRET, &OWNER, &PROOF]).any(|name| headers.contains_key(name))
    }

    fn is_administrator(&self) -> bool {
        let is_administrator = |name: &Arc<ClientName>| {
            name.is_valid() && name.groups.iter().any(|group| group == ADMINISTRATORS)
        };
        !self.is_forwarded && self.name.as_ref().is_some_and(is_administrator)
    }

    /// Marks a call as forwarded by this standby.
    pub(crate) fn mark_forwarded(
        &self,
        engine: &Engine,
        options: &ServeOptions,
        headers: &mut HeaderMap,
    ) {
        // A secret that the client shows stays as it is: the primary checks it.
        let principal = self.principal(None, options);
        if principal != Principal::Anonymous {
            let secret = checks::secrets(engine).into_iter().flatten().next();
            vouch_for(principal, secret.as_ref().map(Record::value), headers);
        }
        headers.insert(&FORWARDED, HeaderValue::from_static("1"));
        headers.remove(&PROOF);
        if engine.auth_is_enabled()
            && let auth = engine.auth()
            && let Some(proof) = auth::proof(&auth).and_then(|proof| proof.try_into().ok())
            && let Some(user) = self.certified_user(&auth).and_then(|user| user.try_into().ok())
        {
            headers.insert(&USER, user);
            headers.insert(&PROOF, proof);
        }
    }
}

/// Adds the secret to a forwarded call of a principal whose certificate or token the next server
/// cannot check.
pub(crate) fn vouch_for(principal: Principal, secret: Option<&[u8]>, headers: &mut HeaderMap) {
    headers.remove(&OWNER);
    let Some(secret) = secret.and_then(|secret| HeaderValue::from_bytes(secret).ok()) else {
        return;
    };
    match principal {
        Principal::Anonymous => return,
        Principal::Owner => drop(headers.insert(&OWNER, HeaderValue::from_static("forwarded"))),
        Principal::Server | Principal::Administrator => {}
    }
    headers.insert(&SECRET, secret);
}

/// Compares in constant time, which depends only on the lengths.
pub(crate) fn are_equal(shown: &[u8], secret: &[u8]) -> bool {
    let differences = shown.iter().zip(secret).fold(0, |all, (a, b)| all | (a ^ b));
    !secret.is_empty() && shown.len() == secret.len() && differences == 0
}
