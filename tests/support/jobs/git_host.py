"""A real Git repository, which git's own `http-backend` serves on loopback."""

from __future__ import annotations

import base64
import os
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import TYPE_CHECKING, Self

from tests.support.tools import require

if TYPE_CHECKING:
    import ssl
    from pathlib import Path

_AUTHOR = ("-c", "user.name=Ada", "-c", "user.email=ada@example.com")


class GitHost:
    """One repository with a working tree. With a `token`, it denies requests without it."""

    def __init__(self, directory: Path, token: str = "", tls: ssl.SSLContext | None = None) -> None:
        self.tree, self.token = directory / "ops", token
        self.requests: list[str] = []
        self.redirect = ""
        self.may_respond = threading.Event()
        self.may_respond.set()
        self._program = str(require("git"))
        self._server = ThreadingHTTPServer(("127.0.0.1", 0), _handler_of(self))
        if tls is not None:
            self._server.socket = tls.wrap_socket(self._server.socket, server_side=True)
        self.url = f"http{'s' if tls else ''}://127.0.0.1:{self._server.server_port}/ops"
        self.tree.mkdir(parents=True)
        self.git("init", "--quiet", "--initial-branch=main")

    def __enter__(self) -> Self:
        threading.Thread(target=self._server.serve_forever, args=(0.02,), daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.may_respond.set()
        self._server.shutdown()
        self._server.server_close()

    def git(self, *arguments: str, given: bytes = b"", **variables: str) -> bytes:
        """Run git in the working tree, without the configuration of this machine."""
        environment = {"PATH": os.environ["PATH"], "GIT_CONFIG_NOSYSTEM": "1", **variables}
        command = [self._program, *_AUTHOR, *arguments]
        return subprocess.run(
            command, input=given, cwd=self.tree, env=environment, capture_output=True, check=True
        ).stdout

    def commit(self, files: dict[str, str | bytes | None]) -> str:
        """Write files, or with None delete them, and return the commit. `*.sh` is executable."""
        for name, content in files.items():
            path = self.tree / name
            path.unlink(missing_ok=True)
            if content is not None:
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_bytes(content.encode() if isinstance(content, str) else content)
                path.chmod(0o755 if name.endswith(".sh") else 0o644)
        self.git("add", "--all")
        self.git("commit", "--quiet", "--allow-empty", "--message=Change the jobs")
        return self.git("rev-parse", "HEAD").decode().strip()


def _handler_of(host: GitHost) -> type[BaseHTTPRequestHandler]:
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            host.requests.append(self.path)
            if not host.may_respond.is_set():
                host.may_respond.wait()
                return
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            given = base64.b64decode(self.headers.get("Authorization", "").removeprefix("Basic "))
            if host.redirect:
                response = f"Status: 302 Found\r\nLocation: {host.redirect}\r\n\r\n".encode()
            elif host.token and given.decode().partition(":")[2] != host.token:
                response = b"Status: 401 Unauthorized\r\nWWW-Authenticate: Basic\r\n\r\n"
            else:
                path, _, query = self.path.partition("?")
                response = host.git(
                    "http-backend",
                    given=body,
                    GIT_PROJECT_ROOT=str(host.tree.parent),
                    GIT_HTTP_EXPORT_ALL="1",
                    GIT_PROTOCOL=self.headers.get("Git-Protocol", ""),
                    PATH_INFO=path,
                    QUERY_STRING=query,
                    REQUEST_METHOD=self.command,
                    CONTENT_TYPE=self.headers.get("Content-Type", ""),
                )
            status = response[8:11] if response.startswith(b"Status: ") else b"200"
            length = len(response.partition(b"\r\n\r\n")[2])
            head = b"HTTP/1.0 %s -\r\nContent-Length: %d\r\n" % (status, length)
            self.connection.sendall(head + response)

        do_POST = do_GET  # noqa: N815 - the base class's name

        def log_message(self, *_: object) -> None:
            """Keep the output of tests clean."""

    return Handler
