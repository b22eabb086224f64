"""A webhook for a pod, with HTTPS on port 8443. Its arguments are a certificate and its key.

It copies the data of a new ConfigMap to the key `seen`, and converts objects by renaming their
version. It never responds for a ConfigMap with the name `slow`. For the text `port`, it puts the
client's port into `seen`. After the text `close`, it closes the connection without saying so.
"""

from __future__ import annotations

import base64
import json
import ssl
import sys
import threading
from http.server import BaseHTTPRequestHandler
from socketserver import TCPServer, ThreadingMixIn
from typing import Any


def _response_to(request: dict[str, Any]) -> dict[str, Any]:
    if version := request.get("desiredAPIVersion"):
        converted = [{**item, "apiVersion": version, "by": "pod"} for item in request["objects"]]
        return {"result": {"status": "Success"}, "convertedObjects": converted}
    if request["name"] == "slow":
        threading.Event().wait()
    patch = [{"op": "add", "path": "/data/seen", "value": request["object"]["data"]["text"]}]
    text = base64.b64encode(json.dumps(patch).encode()).decode()
    return {"allowed": True, "patch": text, "patchType": "JSONPatch"}


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        review = json.loads(self.rfile.read(int(self.headers["content-length"])))
        request = review.pop("request")
        data = request.get("object", {}).get("data", {})
        self.close_connection = data.get("text") == "close"
        if data.get("text") == "port":
            data["text"] = str(self.client_address[1])
        response = {"uid": request["uid"], **_response_to(request)}
        body = json.dumps({**review, "response": response}).encode()
        self.send_response(200)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class _Server(ThreadingMixIn, TCPServer):
    """Unlike `HTTPServer`, it does not look up its own name."""


if __name__ == "__main__":
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(sys.argv[1], sys.argv[2])
    with _Server(("", 8443), _Handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        server.serve_forever()
