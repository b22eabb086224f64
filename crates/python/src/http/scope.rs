//! The ASGI scope of a request: see `decube.serving.rest.asgi.Scope`.

use std::net::SocketAddr;

use decube_http_server::{Endpoints, Head};
use http::Version;
use percent_encoding::percent_decode_str;
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict, PyList};

pub(super) fn build<'py>(py: Python<'py>, head: &Head) -> PyResult<Bound<'py, PyDict>> {
    let version = match head.version {
        Version::HTTP_10 => intern!(py, "1.0"),
        Version::HTTP_2 => intern!(py, "2"),
        _ => intern!(py, "1.1"),
    };
    let scheme = if head.peer.has_tls { intern!(py, "https") } else { intern!(py, "http") };
    let (path, query) = (head.target.path(), head.target.query().unwrap_or_default());
    let headers = PyList::empty(py);
    for (name, value) in &head.headers {
        headers.append((PyBytes::new(py, name.as_ref()), PyBytes::new(py, value.as_bytes())))?;
    }
    let scope = PyDict::new(py);
    scope.set_item(intern!(py, "type"), intern!(py, "http"))?;
    scope.set_item(intern!(py, "http_version"), version)?;
    scope.set_item(intern!(py, "method"), head.method.as_str())?;
    scope.set_item(intern!(py, "scheme"), scheme)?;
    scope.set_item(intern!(py, "root_path"), intern!(py, ""))?;
    scope.set_item(intern!(py, "path"), percent_decode_str(path).decode_utf8_lossy())?;
    scope.set_item(intern!(py, "raw_path"), PyBytes::new(py, path.as_bytes()))?;
    scope.set_item(intern!(py, "query_string"), PyBytes::new(py, query.as_bytes()))?;
    scope.set_item(intern!(py, "headers"), headers)?;
    scope.set_item(intern!(py, "state"), PyDict::new(py))?;
    scope.set_item(intern!(py, "extensions"), extensions(py, head)?)?;
    match &head.peer.endpoints {
        Endpoints::Tcp { client, server } => {
            scope.set_item(intern!(py, "client"), host_and_port(client))?;
            scope.set_item(intern!(py, "server"), host_and_port(server))?;
        }
        Endpoints::Unix { path } => {
            scope.set_item(intern!(py, "client"), py.None())?;
            scope.set_item(intern!(py, "server"), (path.as_os_str(), py.None()))?;
        }
    }
    Ok(scope)
}

/// The extensions that `decube.serving.rest.transport.connection` reads.
fn extensions<'py>(py: Python<'py>, head: &Head) -> PyResult<Bound<'py, PyDict>> {
    let extensions = PyDict::new(py);
    if let Some(certificate) = &head.peer.certificate {
        extensions.set_item(intern!(py, "decube.certificate"), PyBytes::new(py, certificate))?;
    }
    if let Endpoints::Unix { .. } = head.peer.endpoints {
        extensions.set_item(intern!(py, "decube.owner"), true)?;
    }
    if let Some(protocol) = &head.upgrade {
        let latin_1: String = protocol.as_bytes().iter().copied().map(char::from).collect();
        extensions.set_item(intern!(py, "decube.upgrade"), latin_1)?;
    }
    Ok(extensions)
}

fn host_and_port(address: &SocketAddr) -> (String, u16) {
    (address.ip().to_string(), address.port())
}
