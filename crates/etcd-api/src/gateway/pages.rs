//! Rejects cross-origin requests from web pages.
//!
//! A browser sends a request to this port for any page that it shows. On loopback, it may even take
//! the port for the page's own site, if the page's name resolves to 127.0.0.1 (DNS rebinding). It
//! sends the page's address as `Origin`, and the name as `Host`. Other clients send no `Origin`.

use std::net::IpAddr;

use http::header::{HOST, ORIGIN};
use http::{HeaderValue, Request, Response, StatusCode, Uri};
use tonic::Status;

use super::{json, respond};
use crate::grpc::ReplyBody;
use crate::options::ServeOptions;

/// Rejects requests of foreign web pages.
pub(super) fn check<B>(
    request: &Request<B>,
    options: &ServeOptions,
) -> Result<(), Response<ReplyBody>> {
    let host = request.uri().authority().map(|authority| authority.as_str().as_bytes());
    let host = host.or_else(|| request.headers().get(HOST).map(HeaderValue::as_bytes));
    let host = &*String::from_utf8_lossy(host.unwrap_or_default());
    // With TLS, the certificate proves the name.
    let is_guarded = options.address.ip().is_loopback() && options.tls.is_none();
    if is_guarded && !host.is_empty() && !is_own(name(host), options) {
        let reason = format!(
            "host {host:?} is not a name of this server: on loopback, the JSON gateway accepts \
             localhost, loopback addresses and the host in its client URLs (node.advertise_host)"
        );
        return Err(rejection(StatusCode::MISDIRECTED_REQUEST, reason));
    }
    if let Some(origin) = request.headers().get(ORIGIN) {
        let origin = String::from_utf8_lossy(origin.as_bytes());
        if origin.split_once("://").is_none_or(|(_, of)| !of.eq_ignore_ascii_case(host)) {
            let reason = format!("web pages may not call this: origin {origin:?} is another site");
            return Err(rejection(StatusCode::FORBIDDEN, reason));
        }
    }
    Ok(())
}

fn rejection(status: StatusCode, reason: String) -> Response<ReplyBody> {
    respond(status, json::error(&Status::permission_denied(reason)).into())
}

/// The host without its port.
fn name(host: &str) -> &str {
    match host.strip_prefix('[') {
        Some(address) => address.split(']').next().unwrap_or_default(),
        None => host.split(':').next().unwrap_or_default(),
    }
}

fn is_own(name: &str, options: &ServeOptions) -> bool {
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    if let Ok(address) = name.parse::<IpAddr>() {
        return address.is_loopback() || address == options.address.ip();
    }
    let is_advertised = |url: &String| {
        let url = Uri::try_from(url.as_str()).ok();
        url.is_some_and(|url| url.host().is_some_and(|host| host.eq_ignore_ascii_case(&name)))
    };
    name == "localhost"
        || name.ends_with(".localhost")
        || options.advertise_client_urls.iter().any(is_advertised)
}
