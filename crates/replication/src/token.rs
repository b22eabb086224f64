//! Proves that a member knows the cluster's token, without sending it.

use aws_lc_rs::hmac;
use aws_lc_rs::rand::{SecureRandom, SystemRandom};

/// Long enough that no nonce repeats.
const NONCE_BYTES: usize = 32;

/// The side that a proof belongs to. The other side cannot use it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    Dialer,
    Server,
}

/// The secret that all members of a cluster share.
#[derive(Clone)]
pub(crate) struct Token(hmac::Key);

/// The random numbers of one session.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Nonces<'a> {
    pub(crate) dialer: &'a [u8],
    pub(crate) server: &'a [u8],
}

impl Token {
    pub(crate) fn new(secret: &str) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()))
    }

    pub(crate) fn prove(&self, side: Side, nonces: Nonces<'_>) -> Vec<u8> {
        hmac::sign(&self.0, &text(side, nonces)).as_ref().to_vec()
    }

    /// Takes the same time for every wrong proof.
    pub(crate) fn check(&self, side: Side, nonces: Nonces<'_>, proof: &[u8]) -> bool {
        let fresh = nonces.dialer.len() == NONCE_BYTES && nonces.server.len() == NONCE_BYTES;
        fresh && hmac::verify(&self.0, &text(side, nonces), proof).is_ok()
    }
}

/// A random number for a session.
pub(crate) fn nonce() -> Vec<u8> {
    let mut bytes = vec![0; NONCE_BYTES];
    SystemRandom::new().fill(&mut bytes).expect("the operating system has random numbers");
    bytes
}

/// The signed text. It is unambiguous: nonces have a fixed length, and neither side is a prefix of the
/// other.
fn text(side: Side, nonces: Nonces<'_>) -> Vec<u8> {
    let side: &[u8] = match side {
        Side::Dialer => b"dialer",
        Side::Server => b"server",
    };
    [side, nonces.dialer, nonces.server].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proof_needs_the_token_and_is_valid_for_one_session_and_side() {
        let (token, other) = (Token::new("secret"), Token::new("Secret"));
        let (dialer, server, later) = (nonce(), nonce(), nonce());
        let nonces = Nonces { dialer: &dialer, server: &server };
        let proof = token.prove(Side::Dialer, nonces);
        assert!(token.check(Side::Dialer, nonces, &proof));
        assert!(!token.check(Side::Server, nonces, &proof));
        assert!(!other.check(Side::Dialer, nonces, &proof));
        assert!(!token.check(Side::Dialer, Nonces { server: &later, ..nonces }, &proof));
        assert!(!token.check(Side::Dialer, nonces, b""));
        let short = Nonces { dialer: b"", server: &server };
        assert!(!token.check(Side::Dialer, short, &token.prove(Side::Dialer, short)));
    }
}
