"""Helm charts, and a chart repository with an OCI registry on loopback."""

from __future__ import annotations

import base64
import hashlib
import io
import json
import tarfile
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import TYPE_CHECKING, Final

import yaml

if TYPE_CHECKING:
    from collections.abc import Iterator

LOGIN: Final = "Basic " + base64.b64encode(b"reader:sesame").decode()
_CONFIG_MAP: Final = """
{{- if .Values.fail }}{{ fail (printf "no good: %s" .Values.fail) }}{{ end }}
apiVersion: v1
kind: ConfigMap
metadata: {name: "{{ .Release.Name }}"}
data: {version: "{{ .Chart.Version }}", values: {{ toJson .Values | quote }}}
"""
HOOK: Final = """
{{- if .Values.hang }}
apiVersion: batch/v1
kind: Job
metadata: {name: "{{ .Release.Name }}", annotations: {helm.sh/hook: "pre-install,pre-upgrade"}}
spec: {template: {spec: {restartPolicy: Never, containers: [{name: main, image: main}]}}}
{{- end }}
"""


def chart_archive(version: str = "1.0.0", more: dict[str, str] | None = None) -> bytes:
    """Return the chart `greeter`, whose ConfigMap shows its version and values."""
    files = {
        "Chart.yaml": f"{{apiVersion: v2, name: greeter, version: {version}}}",
        "templates/config.yaml": _CONFIG_MAP,
        "templates/hook.yaml": HOOK,
    }
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:gz") as archive:
        for name, text in (files | (more or {})).items():
            member = tarfile.TarInfo(f"greeter/{name}")
            member.size = len(text.encode())
            archive.addfile(member, io.BytesIO(text.encode()))
    return packed.getvalue()


def _repository_files() -> dict[str, bytes]:
    versions = ("1.9.0", "1.10.0", "2.0.0-rc.1")
    entries = [{"version": version, "urls": [f"{version}.tgz"]} for version in versions]
    files = {f"/charts/{version}.tgz": chart_archive(version) for version in versions}
    files["/charts/index.yaml"] = yaml.safe_dump({"entries": {"greeter": entries}}).encode()
    archive = chart_archive("3.0.0")
    digest = f"sha256:{hashlib.sha256(archive).hexdigest()}"
    layer = {"mediaType": "application/vnd.cncf.helm.chart.content.v1.tar+gzip", "digest": digest}
    return files | {
        "/token": b'{"token": "issued"}',
        "/v2/greeter/manifests/3.0.0": json.dumps({"layers": [layer]}).encode(),
        f"/v2/greeter/blobs/{digest}": archive,
    }


@contextmanager
def chart_repository(host: str = "127.0.0.1") -> Iterator[tuple[str, list[str]]]:
    """Yield the address and the requested paths of a repository. `/moved?URL` redirects."""
    files, requested = _repository_files(), list[str]()

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            path, _, query = self.path.partition("?")
            requested.append(path)
            needed = {"v2": "Bearer issued", "token": LOGIN}.get(path.split("/")[1])
            if needed and self.headers["Authorization"] != needed:
                realm = f'Bearer realm="http://{self.headers["Host"]}/token",service="charts"'
                self._respond(401, b"", {"WWW-Authenticate": realm})
            elif path == "/registry/index.yaml":
                entry = {
                    "version": "3.0.0",
                    "urls": [f"oci://{self.headers['Host']}/greeter:3.0.0"],
                }
                self._respond(200, json.dumps({"entries": {"greeter": [entry]}}).encode(), {})
            elif path == "/moved":
                self._respond(302, b"", {"Location": query})
            else:
                self._respond(200 if path in files else 404, files.get(path, b""), {})

        def _respond(self, status: int, body: bytes, headers: dict[str, str]) -> None:
            self.send_response_only(status)
            for name, value in (headers | {"Content-Length": str(len(body))}).items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(body)

    with ThreadingHTTPServer((host, 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.05,))
        thread.start()
        try:
            yield f"{host}:{server.server_port}", requested
        finally:
            server.shutdown()
            thread.join()
