"""Sends generated requests to the ports of a server, and returns all that comes back as text."""

from __future__ import annotations

import http.client
import ssl
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

import grpc

if TYPE_CHECKING:
    from tests.support.jobs.two_teams.requests import Request
    from tests.support.orchestrator.server import Orchestrator

_TIMEOUT_S: Final = 60
_QUIET_S: Final = 0.05
"""A stream that sends nothing for so long has sent what it has."""
_VOLATILE_HEADERS: Final = ("date", "audit-id", "x-request-id", "etag", "content-length")


class Outcome(NamedTuple):
    """A response. `status` is that of HTTP, or the name of gRPC's code."""

    status: str
    text: str
    is_stream: bool = False

    @property
    def is_ok(self) -> bool:
        return self.status.startswith(("2", "OK"))


class Caller:
    """The connections of one token to REST, or to the Kubernetes port, and to gRPC."""

    def __init__(self, node: Orchestrator, token: str, *, is_kubernetes: bool = False) -> None:
        self._headers = {"authorization": f"Bearer {token}"} if token else {}
        self._is_endless = False
        self._channel = grpc.insecure_channel(node.grpc_address)
        self._http = http.client.HTTPConnection(node.rest_address, timeout=_TIMEOUT_S)
        if is_kubernetes:
            context = ssl.create_default_context(cafile=node.kubeconfig.with_name("ca.crt"))
            address = node.kubernetes_address
            self._http = http.client.HTTPSConnection(address, timeout=_TIMEOUT_S, context=context)

    def close(self) -> None:
        self._http.close()
        self._channel.close()

    def send(self, request: Request) -> Outcome:
        """Make a request. Of an endless response, return the beginning."""
        return self._call(request) if request.method == "RPC" else self.read(self.open(request))

    def open(self, request: Request) -> http.client.HTTPResponse:
        """Make an HTTP request, and wait only for the headers."""
        self.start(request)
        return self._http.getresponse()

    def finish(self) -> Outcome:
        """Return the response to the request of `start`."""
        return self.read(self._http.getresponse())

    def start(self, request: Request) -> None:
        """Send an HTTP request, and wait for nothing."""
        media_type = "json" if request.body.startswith(b"{") else "octet-stream"
        media_type = "merge-patch+json" if request.method == "PATCH" else media_type
        headers = self._headers | {"content-type": f"application/{media_type}"}
        self._http.request(request.method, request.path, request.body or None, headers)
        self._is_endless = any(word in request.path for word in ("watch", "follow", "/live"))

    def read(self, response: http.client.HTTPResponse) -> Outcome:
        """Read a response, with its headers."""
        headers = [h for h in response.getheaders() if h[0].lower() not in _VOLATILE_HEADERS]
        is_stream, content = bool(response.chunked and self._is_endless), b""
        if is_stream:
            self._http.sock.settimeout(_QUIET_S)
            with suppress(TimeoutError):
                while chunk := response.read1():
                    content += chunk
            self._http.close()
        else:
            content = response.read()
        return Outcome(str(response.status), f"{content.decode('latin-1')} {headers}", is_stream)

    def _call(self, request: Request) -> Outcome:
        # A stream of one message is the same on the wire as a single response.
        method = self._channel.unary_stream(request.path)
        call, messages = method(request.body, _TIMEOUT_S, tuple(self._headers.items())), []
        with suppress(grpc.RpcError):
            for message in call:
                messages.append(message)  # noqa: PERF402 - an error can follow
        trailers = [h for h in call.trailing_metadata() or () if h[0] not in _VOLATILE_HEADERS]
        text = f"{b''.join(messages).decode('latin-1')} {call.details()} {trailers}"
        return Outcome(call.code().name, text)
