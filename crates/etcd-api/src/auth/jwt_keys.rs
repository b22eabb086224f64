//! The keys and algorithms of JSON Web Tokens.

use std::path::{Path, PathBuf};

use aws_lc_rs::hmac;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{
    self as algorithm, EcdsaKeyPair, EcdsaSigningAlgorithm, Ed25519KeyPair, KeyPair as _,
    RsaEncoding, RsaKeyPair, UnparsedPublicKey, VerificationAlgorithm,
};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{PrivateKeyDer, SubjectPublicKeyInfoDer};
use x509_cert::der::Decode as _;
use x509_cert::spki::SubjectPublicKeyInfoRef;

use super::jwt::JwtError;

/// A PEM file and its content.
type File = (PathBuf, Vec<u8>);

/// A JWT signing algorithm.
pub(super) struct SignMethod {
    pub(super) name: &'static str,
    family: Family,
}

enum Family {
    Hmac(hmac::Algorithm),
    Rsa(&'static dyn RsaEncoding, &'static dyn VerificationAlgorithm),
    Ecdsa(&'static EcdsaSigningAlgorithm, &'static dyn VerificationAlgorithm),
    Ed25519,
}

impl SignMethod {
    pub(super) fn find(name: &str) -> Option<Self> {
        let (name, family) = match name {
            "HS256" => ("HS256", Family::Hmac(hmac::HMAC_SHA256)),
            "HS384" => ("HS384", Family::Hmac(hmac::HMAC_SHA384)),
            "HS512" => ("HS512", Family::Hmac(hmac::HMAC_SHA512)),
            "RS256" => (
                "RS256",
                Family::Rsa(&algorithm::RSA_PKCS1_SHA256, &algorithm::RSA_PKCS1_2048_8192_SHA256),
            ),
            "RS384" => (
                "RS384",
                Family::Rsa(&algorithm::RSA_PKCS1_SHA384, &algorithm::RSA_PKCS1_2048_8192_SHA384),
            ),
            "RS512" => (
                "RS512",
                Family::Rsa(&algorithm::RSA_PKCS1_SHA512, &algorithm::RSA_PKCS1_2048_8192_SHA512),
            ),
            "PS256" => (
                "PS256",
                Family::Rsa(&algorithm::RSA_PSS_SHA256, &algorithm::RSA_PSS_2048_8192_SHA256),
            ),
            "PS384" => (
                "PS384",
                Family::Rsa(&algorithm::RSA_PSS_SHA384, &algorithm::RSA_PSS_2048_8192_SHA384),
            ),
            "PS512" => (
                "PS512",
                Family::Rsa(&algorithm::RSA_PSS_SHA512, &algorithm::RSA_PSS_2048_8192_SHA512),
            ),
            "ES256" => (
                "ES256",
                Family::Ecdsa(
                    &algorithm::ECDSA_P256_SHA256_FIXED_SIGNING,
                    &algorithm::ECDSA_P256_SHA256_FIXED,
                ),
            ),
            "ES384" => (
                "ES384",
                Family::Ecdsa(
                    &algorithm::ECDSA_P384_SHA384_FIXED_SIGNING,
                    &algorithm::ECDSA_P384_SHA384_FIXED,
                ),
            ),
            "ES512" => (
                "ES512",
                Family::Ecdsa(
                    &algorithm::ECDSA_P521_SHA512_FIXED_SIGNING,
                    &algorithm::ECDSA_P521_SHA512_FIXED,
                ),
            ),
            "EdDSA" => ("EdDSA", Family::Ed25519),
            _ => return None,
        };
        Some(Self { name, family })
    }

    fn verification(&self) -> &'static dyn VerificationAlgorithm {
        match self.family {
            Family::Rsa(_, verification) | Family::Ecdsa(_, verification) => verification,
            Family::Hmac(_) | Family::Ed25519 => &algorithm::ED25519,
        }
    }
}

pub(super) enum Private {
    Rsa(Box<RsaKeyPair>, &'static dyn RsaEncoding),
    Ecdsa(EcdsaKeyPair),
    Ed25519(Ed25519KeyPair),
}

/// The keys for one algorithm.
pub(super) enum Keys {
    Shared(hmac::Key),
    Pair { private: Option<Private>, public: UnparsedPublicKey<Vec<u8>> },
}

impl Keys {
    pub(super) fn read(
        method: &SignMethod,
        private: Option<File>,
        public: Option<File>,
    ) -> Result<Self, JwtError> {
        if let Family::Hmac(algorithm) = method.family {
            let (_, key) = private.filter(|(_, key)| !key.is_empty()).ok_or(JwtError::NoKey)?;
            return Ok(Self::Shared(hmac::Key::new(algorithm, &key)));
        }
        let public = public.map(|(path, pem)| Ok((read_public(&path, &pem)?, path))).transpose()?;
        let Some((path, pem)) = private else {
            let (public, _) = public.ok_or(JwtError::NoKey)?;
            let public = UnparsedPublicKey::new(method.verification(), public);
            return Ok(Self::Pair { private: None, public });
        };
        let expected = "private key for this algorithm";
        let private = Private::read(method, &pem)
            .ok_or_else(|| JwtError::Unsuitable { path: path.clone(), expected })?;
        let own = private.public_key();
        if let Some((_, public)) = public.filter(|(key, _)| *key != own) {
            return Err(JwtError::Mismatch { public, private: path });
        }
        let public = UnparsedPublicKey::new(method.verification(), own);
        Ok(Self::Pair { private: Some(private), public })
    }

    /// `None` without a private key.
    pub(super) fn sign(&self, message: &[u8]) -> Option<Vec<u8>> {
        let random = SystemRandom::new();
        match self {
            Self::Shared(key) => Some(hmac::sign(key, message).as_ref().to_vec()),
            Self::Pair { private, .. } => match private.as_ref()? {
                Private::Rsa(key, encoding) => {
                    let mut signature = vec![0; key.public_modulus_len()];
                    key.sign(*encoding, &random, message, &mut signature).ok()?;
                    Some(signature)
                }
                Private::Ecdsa(key) => Some(key.sign(&random, message).ok()?.as_ref().to_vec()),
                Private::Ed25519(key) => Some(key.sign(message).as_ref().to_vec()),
            },
        }
    }

    pub(super) fn verify(&self, message: &[u8], signature: &[u8]) -> bool {
        match self {
            Self::Shared(key) => hmac::verify(key, message, signature).is_ok(),
            Self::Pair { public, .. } => public.verify(message, signature).is_ok(),
        }
    }
}

impl Private {
    fn read(method: &SignMethod, pem: &[u8]) -> Option<Self> {
        let key = PrivateKeyDer::from_pem_slice(pem).ok()?;
        Some(match (&method.family, &key) {
            (Family::Rsa(encoding, _), PrivateKeyDer::Pkcs8(der)) => {
                Self::Rsa(RsaKeyPair::from_pkcs8(der.secret_pkcs8_der()).ok()?.into(), *encoding)
            }
            (Family::Rsa(encoding, _), PrivateKeyDer::Pkcs1(der)) => {
                Self::Rsa(RsaKeyPair::from_der(der.secret_pkcs1_der()).ok()?.into(), *encoding)
            }
            (Family::Ecdsa(signing, _), _) => {
                Self::Ecdsa(EcdsaKeyPair::from_private_key_der(signing, key.secret_der()).ok()?)
            }
            (Family::Ed25519, PrivateKeyDer::Pkcs8(der)) => {
                let der = der.secret_pkcs8_der();
                Self::Ed25519(Ed25519KeyPair::from_pkcs8_maybe_unchecked(der).ok()?)
            }
            _ => return None,
        })
    }

    fn public_key(&self) -> Vec<u8> {
        match self {
            Self::Rsa(key, _) => key.public_key().as_ref().to_vec(),
            Self::Ecdsa(key) => key.public_key().as_ref().to_vec(),
            Self::Ed25519(key) => key.public_key().as_ref().to_vec(),
        }
    }
}

/// The key without the description of its algorithm.
fn read_public(path: &Path, pem: &[u8]) -> Result<Vec<u8>, JwtError> {
    let read = || {
        let info = SubjectPublicKeyInfoDer::from_pem_slice(pem).ok()?;
        let info = SubjectPublicKeyInfoRef::from_der(&info).ok()?;
        Some(info.subject_public_key.raw_bytes().to_vec())
    };
    let unsuitable = || JwtError::Unsuitable { path: path.to_owned(), expected: "public key" };
    read().ok_or_else(unsuitable)
}
