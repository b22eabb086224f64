//! Simple tokens: the user's name and the time, signed with the store's secret.
//!
//! Every member that has the store's data can verify them, also after a restart or a promotion. The
//! password's hash is signed too: a new password makes the tokens invalid. As in etcd, a token ends
//! when it was not used for a while; each member notices only its own use, and forgets it when it
//! stops.

use std::collections::HashMap;
use std::time::Duration;

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use decube_engine::{Auth, AuthCaller, Clock, SystemClock, User};
use parking_lot::Mutex;

/// Remembered tokens that are removed only when this number is reached.
const USED_MIN: usize = 1_024;

pub(crate) struct SimpleTokens {
    ttl: Duration,
    clock: SystemClock,
    /// The last use of tokens that are older than their TTL allows, and the next size at which
    /// ended ones are removed.
    used: Mutex<(HashMap<String, Duration>, usize)>,
}

impl SimpleTokens {
    pub(super) fn new(ttl: Duration) -> Self {
        Self { ttl, clock: SystemClock::new(), used: Mutex::new((HashMap::new(), USED_MIN)) }
    }

    pub(super) fn issue(&self, auth: &Auth, user: &User) -> String {
        let name = encode(user.name.as_bytes());
        let issued_ms = milliseconds(self.clock.wall());
        let tag = hmac::sign(&key(auth), &signed(issued_ms, user));
        format!("{name}.{issued_ms}.{}", encode(tag.as_ref()))
    }

    /// The user of a token; `None` if the token is invalid.
    pub(super) fn verify(&self, auth: &Auth, token: &str) -> Option<AuthCaller> {
        let mut parts = token.split('.');
        let name = String::from_utf8(decode(parts.next()?)?).ok()?;
        let issued_ms = parts.next()?.parse().ok()?;
        let tag = decode(parts.next()?)?;
        let user = auth.user(&name).filter(|_| parts.next().is_none())?;
        hmac::verify(&key(auth), &signed(issued_ms, user), &tag).ok()?;
        self.note_use(token, Duration::from_millis(issued_ms))?;
        Some(AuthCaller { name, revision: auth.revision(), ..AuthCaller::default() })
    }

    /// Returns `None` if the token was not used for too long.
    fn note_use(&self, token: &str, issued: Duration) -> Option<()> {
        let now = self.clock.wall();
        let lives = |since: Duration| now.saturating_sub(since) <= self.ttl;
        let mut used = self.used.lock();
        let (last_uses, length_max) = &mut *used;
        if let Some(last) = last_uses.get_mut(token) {
            return lives(*last).then(|| *last = now);
        }
        if !lives(issued) {
            return None;
        }
        last_uses.insert(token.to_owned(), now);
        if last_uses.len() > *length_max {
            last_uses.retain(|_, last| lives(*last));
            *length_max = USED_MIN.max(2 * last_uses.len());
        }
        Some(())
    }
}

fn key(auth: &Auth) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, auth.secret())
}

fn signed(issued_ms: u64, user: &User) -> Vec<u8> {
    [&issued_ms.to_le_bytes()[..], &user.password, b"\0", user.name.as_bytes()].concat()
}

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

pub(super) fn encode(bytes: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

pub(super) fn decode(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text).ok()
}
