"""A server of admission webhooks on loopback, with HTTPS."""

from __future__ import annotations

import base64
import json
import ssl
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import TYPE_CHECKING, Any, Self

if TYPE_CHECKING:
    from collections.abc import Callable
    from email.message import Message

    from tests.support.access.certificates import TestCa

    Responder = Callable[[dict[str, Any]], dict[str, Any]]


class WebhookServer:
    """An admission webhook. `responders` maps each path to a function that builds the response."""

    def __init__(self, ca: TestCa) -> None:
        self.responders: dict[str, Responder] = {}
        self.received: list[tuple[str, dict[str, Any]]] = []
        self.headers_by_path: dict[str, Message] = {}
        """The headers of the last request to each path."""
        responders, received, headers = self.responders, self.received, self.headers_by_path

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                path = self.path.partition("?")[0]
                text = self.rfile.read(int(self.headers["content-length"]))
                review = json.loads(text)
                request = review["request"]
                received.append((path, request))
                headers[path] = self.headers
                response = {"uid": request["uid"], "allowed": True, **responders[path](request)}
                names = {name: review[name] for name in ("apiVersion", "kind")}
                body = json.dumps({**names, "response": response}).encode()
                self.send_response(200)
                self.send_header("content-length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *_: object) -> None:
                """Print nothing."""

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        pair = ca.issue("webhook")
        context.load_cert_chain(pair.cert_file, pair.key_file)
        self._server.socket = context.wrap_socket(self._server.socket, server_side=True)
        self._ca = ca.ca_file
        self._thread = threading.Thread(target=self._server.serve_forever)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._server.shutdown()
        self._thread.join()
        self._server.server_close()

    def client_config(self, path: str) -> dict[str, str]:
        """Return where a path is, as configurations and definitions have it."""
        port = self._server.server_address[1]
        bundle = base64.b64encode(self._ca.read_bytes()).decode()
        return {"url": f"https://127.0.0.1:{port}{path}", "caBundle": bundle}

    def hook(self, path: str, responder: Responder, **fields: object) -> dict[str, Any]:
        """Return a webhook for new ConfigMaps that this server handles."""
        self.responders[path] = responder
        rule = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]}
        return {
            "name": f"{path.strip('/')}.example.com",
            "rules": [{**rule, "operations": ["CREATE"]}],
            "clientConfig": self.client_config(path),
            "admissionReviewVersions": ["v1"],
            "sideEffects": "None",
            **fields,
        }


def patch(*operations: dict[str, Any]) -> dict[str, Any]:
    """Return the part of a response that changes the object."""
    text = base64.b64encode(json.dumps(operations).encode()).decode()
    return {"patch": text, "patchType": "JSONPatch"}
