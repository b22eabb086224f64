//! TLS for listeners ([`ServerTls`]) and for connections to peers ([`ClientTls`]), on rustls.
//!
//! Both read a certificate, its key, and the CAs for the other side's certificate from
//! files. [`ServerTls::follow_files`] reads the files again at an interval and compares their
//! contents, so any way of replacing them works. An invalid pair is logged once and reported by
//! [`TlsStatus`], and the previous pair stays in use. Open connections keep their certificate.
//!
//! [`ListenerTls`] is for HTTP listeners, whose owner reads the files itself.
//! [`Connector`] is for servers that others operate.
//!
//! Versions: TLS 1.2 and 1.3. Key material is never logged or formatted.

mod ca_bundle;
mod client;
mod client_name;
mod connector;
mod expiry;
mod files;
mod keys;
mod lenient;
mod listener;
mod options;
mod reload;
mod server;
mod server_config;
mod server_name;
mod socket;
mod verifier;

pub use client::ClientTls;
pub use client_name::ClientName;
pub use connector::{Connector, PemKeyPair, UnusablePem, postgres_config};
pub use listener::{ListenerTls, TlsMaterial, UnsupportedKey};
pub use options::{ClientAuth, TlsError, TlsFiles, UnknownClientAuth};
pub use reload::TlsStatus;
pub use server::{ServerLimits, ServerTls};
pub use socket::Socket;
pub use verifier::ServerCheck;
