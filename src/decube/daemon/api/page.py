"""The HTML page for `/`: the shell of the web page.

It has the navigation of the web page, which appears at once. Its content is complete without
scripts; if the build added the libraries of the web page, they replace it. All links are relative,
so that it works below a path prefix of a proxy. Its policy allows only files of this server.
"""

from __future__ import annotations

from html import escape
from string import Template
from typing import TYPE_CHECKING, Final

from decube.kit.ids import RandomIds
from decube.serving.rest.responses import Header, Response
from decube.web.files import frame, is_complete, start_modules, style, version

if TYPE_CHECKING:
    from decube.serving.node_info import NodeInfo

COMMANDS: Final = (
    ("status", "show the state of this server"),
    ("pods create web --label app=nginx", "create a pod"),
    ("pods list", "list the pods"),
    ("kv put greeting hello", "write to the store, as with etcdctl"),
    ("snapshots create", "back up everything"),
)
"""Commands to start with, without `decube`."""

_LINKS: Final = (
    ("docs", "API", "all operations, to read and to try"),
    ("openapi.json", "OpenAPI", "the description for programs"),
    ("health", "Health", "for probes and load balancers"),
    ("metrics", "Metrics", "for Prometheus"),
    ("node/info", "Server", "its name, role and addresses"),
)
_PAGE: Final = Template("""<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>DeCube: $node</title>
<link rel="icon" href="data:,">
<style nonce="$nonce">$style</style>
$modules</head>
<body$kind data-apis="$apis" data-node="$node">
$frame<main id="main" tabindex="-1"><div class="plain-page">
<h1>DeCube</h1>
<p>A control plane in one process: an etcd-compatible store with REST and gRPC APIs.</p>
<p><strong class="$tone">$health</strong>$reason · version $version · server $node</p>
<ul class="cards">
$links</ul>
<h2>Start with these commands</h2>
<pre class="log">$commands</pre>
</div></main>
</body>
</html>
""")
_HEADERS: Final = (
    (b"content-type", b"text/html; charset=utf-8"),
    (b"cache-control", b"no-store"),
    (b"vary", b"Accept"),
)
_IDS: Final = RandomIds()
_OK: Final = 200


def index_page(node: NodeInfo, reason: str) -> Response:
    """Render the index page. `reason` says why the server is unhealthy, or is ""."""
    width = max(len(command) for command, _ in COMMANDS)
    nonce = _IDS.token()
    base_path = f"web/{version()}"
    variables = {
        "node": escape(node.node_id),
        "tone": "bad" if reason else "good",
        "health": "Unhealthy" if reason else "Healthy",
    }
    page = _PAGE.substitute(
        variables,
        reason=escape(f": {reason}" if reason else ""),
        version=escape(node.version),
        kind=' class="app"' if is_complete() else "",
        nonce=nonce,
        style=style(),
        apis=" ".join(node.apis),
        modules=_module_script_tags(base_path, nonce) if is_complete() else "",
        frame=frame().substitute(variables) if is_complete() else "",
        links="".join(
            f'<li class="card"><a href="{path}">{name}</a><br>{description}</li>\n'
            for path, name, description in _LINKS
        ),
        commands="\n".join(
            f'decube {command:{width}}  <span class="soft"># {description}</span>'
            for command, description in COMMANDS
        ),
    )
    return Response(_OK, page.encode(), (*_HEADERS, _content_security_policy(nonce)))


def _module_script_tags(base_path: str, nonce: str) -> str:
    """Return the tags that preload all modules in parallel and start the web page."""
    links = (
        f'<link rel="modulepreload" href="{base_path}/{module}">\n' for module in start_modules()
    )
    start = (
        f'<script type="module" src="{base_path}/start.js" id="start" nonce="{nonce}"></script>\n'
    )
    return "".join((*links, start))


def _content_security_policy(nonce: str) -> Header:
    """Return the Content-Security-Policy header. Scripts reuse the nonce for their styles."""
    return (
        b"content-security-policy",
        "default-src 'none'; script-src 'self'; connect-src 'self'; img-src 'self' data:; "
        f"style-src 'self' 'nonce-{nonce}'; "
        "base-uri 'none'; form-action 'none'; frame-ancestors 'none'".encode(),
    )
