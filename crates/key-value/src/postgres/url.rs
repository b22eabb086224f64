//! Reads a connection URL of libpq. No message quotes it, because it may contain the password.

use std::error::Error as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use decube_tls::{PemKeyPair, ServerCheck, UnusablePem, postgres_config};
use percent_encoding::percent_decode_str;
use tokio_postgres::Config;
use tokio_postgres::config::{Host, SslMode, TargetSessionAttrs};
use tokio_postgres_rustls::MakeRustlsConnect;

const DEFAULT_PORT: u16 = 5432;

/// Time limit of a TCP connection to one address, unless the URL has `connect_timeout`.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);

/// Where distributions keep the CAs of the system.
const SYSTEM_CAS: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/cert.pem"];

/// The servers of a URL, of which one is the primary.
pub(super) struct Target {
    /// One for each host, so that each has its own time limit.
    pub(super) servers: Vec<Config>,
    pub(super) tls: Tls,
}

/// The parameters that the driver leaves to its caller.
#[derive(Default)]
pub(super) struct Tls {
    mode: Option<String>,
    ca_file: Option<PathBuf>,
    cert_file: Option<PathBuf>,
    key_file: Option<PathBuf>,
}

impl Target {
    pub(super) fn parse(url: &str) -> Result<Self, String> {
        let rest = url.strip_prefix("postgres://").or_else(|| url.strip_prefix("postgresql://"));
        let rest = rest.ok_or("it must begin with postgres:// or postgresql://")?;
        let (user, rest) = rest.split_at(rest.find('@').map_or(0, |at| at + 1));
        // Otherwise a part of the password could count as a host, which messages name.
        if rest.contains('@') || user.contains('?') {
            return Err("in names and passwords, write @ as %40 and ? as %3F".to_owned());
        }
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (hosts, database) = rest.split_once('/').unwrap_or((rest, ""));
        let (tls, query) = Tls::take_from(query)?;
        let (mode, _) = tls.mode()?;
        let server = |host| {
            let url = format!("postgres://{user}{host}/{database}?{query}");
            let mut config = url.parse::<Config>().map_err(|error| {
                if query.contains("password=") {
                    // The driver names the parameter, which may be the end of the password.
                    return "a parameter is invalid; in a password, write & as %26".to_owned();
                }
                error.source().map_or_else(|| error.to_string(), ToString::to_string)
            })?;
            if config.get_hosts().is_empty() {
                return Err("it names no host".to_owned());
            }
            config.ssl_mode(mode).target_session_attrs(TargetSessionAttrs::ReadWrite);
            if config.get_application_name().is_none() {
                config.application_name("decube");
            }
            if config.get_connect_timeout().is_none() {
                config.connect_timeout(CONNECT_TIMEOUT);
            }
            Ok(config)
        };
        Ok(Self { servers: hosts.split(',').map(server).collect::<Result<_, _>>()?, tls })
    }
}

/// The host and port of a server, for messages.
pub(super) fn address(server: &Config) -> String {
    let port = server.get_ports().first().copied().unwrap_or(DEFAULT_PORT);
    match server.get_hosts().first() {
        Some(Host::Tcp(host)) if host.contains(':') => format!("[{host}]:{port}"),
        Some(Host::Tcp(host)) => format!("{host}:{port}"),
        Some(Host::Unix(directory)) => format!("{}/.s.PGSQL.{port}", directory.display()),
        None => String::new(),
    }
}

impl Tls {
    /// Returns the parameters for TLS, and the query without them.
    fn take_from(query: &str) -> Result<(Self, String), String> {
        let (mut tls, mut others) = (Self::default(), Vec::new());
        for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
            let (name, value) = parameter.split_once('=').ok_or("a parameter has no value")?;
            let value = percent_decode_str(value).decode_utf8_lossy().into_owned();
            match name {
                "sslmode" => tls.mode = Some(value),
                "sslrootcert" => tls.ca_file = Some(value.into()),
                "sslcert" => tls.cert_file = Some(value.into()),
                "sslkey" => tls.key_file = Some(value.into()),
                "ssl" if value == "true" => tls.mode = tls.mode.or(Some("require".to_owned())),
                // These ask for what happens anyway.
                "gssencmode" if value == "disable" => {}
                "target_session_attrs" if value == "primary" => {}
                _ => others.push(parameter),
            }
        }
        if tls.cert_file.is_some() != tls.key_file.is_some() {
            return Err("sslcert and sslkey go together: set both or none".to_owned());
        }
        Ok((tls, others.join("&")))
    }

    /// The CA file, unless the CAs are those of the system.
    fn own_ca_file(&self) -> Option<&Path> {
        self.ca_file.as_deref().filter(|file| *file != Path::new("system"))
    }

    /// As in libpq, a CA file is used in every mode.
    fn mode(&self) -> Result<(SslMode, ServerCheck), String> {
        let has_own_cas = self.own_ca_file().is_some();
        let has_system_cas = self.ca_file.is_some() && !has_own_cas;
        let check = if has_own_cas { ServerCheck::Issuer } else { ServerCheck::Nothing };
        let default = if has_system_cas { "verify-full" } else { "prefer" };
        match self.mode.as_deref().unwrap_or(default) {
            "verify-full" => Ok((SslMode::Require, ServerCheck::Name)),
            _ if has_system_cas => Err("sslrootcert=system needs sslmode=verify-full".to_owned()),
            "disable" => Ok((SslMode::Disable, ServerCheck::Nothing)),
            "allow" | "prefer" => Ok((SslMode::Prefer, check)),
            "verify-ca" if !has_own_cas => Err("sslmode=verify-ca needs sslrootcert".to_owned()),
            "require" | "verify-ca" => Ok((SslMode::Require, check)),
            _ => Err("sslmode must be disable, prefer, require, verify-ca or verify-full".into()),
        }
    }

    /// Reads the files. Each connection does that, so they may be replaced at any time.
    pub(super) fn connector(&self) -> Result<MakeRustlsConnect, String> {
        let read = |name: &str, file: &Path| {
            fs::read(file)
                .map_err(|error| format!("cannot read {name} {}: {error}", file.display()))
        };
        let (_, check) = self.mode()?;
        let cas = if check == ServerCheck::Nothing {
            Vec::new()
        } else {
            let system = || SYSTEM_CAS.iter().map(Path::new).find(|file| file.exists());
            let file = self.own_ca_file().or_else(system);
            read("sslrootcert", file.ok_or("the system has no CAs: set sslrootcert")?)?
        };
        let chain = self.cert_file.as_deref().map(|file| read("sslcert", file)).transpose()?;
        let key = self.key_file.as_deref().map(|file| read("sslkey", file)).transpose()?;
        let pair = chain.as_deref().zip(key.as_deref());
        let pair = pair.map(|(chain, key)| PemKeyPair { chain, key });
        postgres_config(check, &cas, pair).map(MakeRustlsConnect::new).map_err(
            |error| match error {
                UnusablePem::Cas(reason) => format!("cannot use sslrootcert: {reason}"),
                UnusablePem::Chain(reason) => format!("cannot use sslcert: {reason}"),
                UnusablePem::Key(reason) => format!("cannot use sslkey: {reason}"),
            },
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_host_has_the_other_parts_of_the_url() {
        let url = "postgresql://me:a%40b@one,[::1]:6432/data?sslmode=require&connect_timeout=3";
        let Target { servers, .. } = Target::parse(url).expect("valid");
        assert!(servers.iter().map(address).eq(["one:5432", "[::1]:6432"]));
        for server in servers {
            assert_eq!(server.get_password(), Some(b"a@b".as_slice()));
            assert_eq!(server.get_dbname(), Some("data"));
            assert_eq!(server.get_ssl_mode(), SslMode::Require);
        }
        let socket = Target::parse("postgres:///data?host=/run/postgresql").expect("valid");
        assert!(socket.servers.iter().map(address).eq(["/run/postgresql/.s.PGSQL.5432"]));
    }

    #[test]
    fn parameters_that_only_libpq_knows_are_accepted() {
        let url = "postgres://host/data?ssl=true&gssencmode=disable&target_session_attrs=primary";
        let Target { servers, .. } = Target::parse(url).expect("valid");
        assert!(servers.iter().map(Config::get_ssl_mode).eq([SslMode::Require]));
    }

    #[test]
    fn errors_name_the_cause_and_never_the_password() {
        for (url, cause) in [
            ("mysql://me:hunter2@host", "must begin with"),
            ("postgres://me:a@hunter2@host", "%40"),
            ("postgres://host/data?user=me@domain&password=hunter2", "%40"),
            ("postgres://host/data?password=a&hunter2=b", "%26"),
            ("postgres://me:hunter2/data", "port"),
            ("postgres://me:hunter2@/data", "no host"),
            ("postgres://me:hunter2@host?colour=red", "colour"),
            ("postgres://me:hunter2@host?sslmode=on", "sslmode must be"),
            ("postgres://me:hunter2@host?sslmode=verify-ca", "needs sslrootcert"),
            ("postgres://me:hunter2@host?sslmode=require&sslrootcert=system", "verify-full"),
            ("postgres://me:hunter2@host?sslcert=a", "go together"),
        ] {
            let error = Target::parse(url).err().expect("invalid");
            assert!(error.contains(cause) && !error.contains("hunter2"), "{url}: {error}");
        }
    }
}
