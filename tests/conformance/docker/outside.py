"""What the machines find outside: a registry with the probe's images, and a name server."""

from __future__ import annotations

import io
import socket
import tarfile
from contextlib import ExitStack, contextmanager
from functools import cache
from http.server import ThreadingHTTPServer
from socketserver import BaseRequestHandler, BaseServer, TCPServer, UDPServer
from threading import Thread
from typing import TYPE_CHECKING, Final, override

import dns.message
import dns.rcode
import dns.rdatatype
import dns.rrset
from tests.conformance.docker.projects import OUTSIDE
from tests.support.nodes.images import Image, Registry
from tests.support.tools import require

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.network.switch import Switch

PORT: Final = 9000
"""The test responds there with "outside"."""
_PASSWD: Final = b"root:x:0:0::/root:/bin/sh\napp:x:1000:1001::/home/app:/bin/sh\n"
_GROUP: Final = b"root:x:0:\nwheel:x:10:root\naudio:x:29:\nstaff:x:50:app\napp:x:1001:\n"
_CHECK: Final = {
    "Test": ["CMD", "probe", "check"],
    "Interval": 60 * 10**9,
    "StartPeriod": 600 * 10**9,
    "StartInterval": 5 * 10**9,
}
_SETTINGS: Final[dict[str, dict[str, object]]] = {
    "plain": {},
    "moving": {},
    "user": {"User": "app", "WorkingDir": "/data", "StopSignal": "SIGQUIT"},
    "entrypoint": {"Entrypoint": ["probe", "of-image"], "Cmd": ["default"]},
    "checked": {"Healthcheck": _CHECK},
    "volume": {"Volumes": {"/data": {}}},
}


class Images(dict[str, Image]):
    """The images of the registry, by name."""

    def __init__(self) -> None:
        super().__init__({name: _image(name, "first") for name in _SETTINGS})

    def move_tag(self) -> None:
        """Give the tag of `moving` to another image."""
        self["moving"] = _image("moving", "second")


@contextmanager
def serving_outside(switch: Switch, images: Images) -> Iterator[None]:
    """Run the servers on a switch."""

    class NamedImages(Registry):
        @override
        def do_GET(self) -> None:
            self.image = images.get(self.path.split("/")[2], images["plain"])
            super().do_GET()

        do_HEAD = do_GET  # noqa: N815 - a name of the library

    with ExitStack() as running:
        with switch.entered():
            servers: list[BaseServer] = [UDPServer((OUTSIDE, 53), _NameServer)]
            servers += [_Registry((OUTSIDE, 5000), NamedImages), _Tcp((OUTSIDE, PORT), _Greeter)]
        for server in servers:
            running.enter_context(server)
            Thread(target=server.serve_forever, args=(0.1,)).start()
            running.callback(server.shutdown)
        yield


class _Tcp(TCPServer):
    request_queue_size = socket.SOMAXCONN


class _Registry(ThreadingHTTPServer):
    request_queue_size = socket.SOMAXCONN

    @override
    def server_bind(self) -> None:
        """Bind without looking up the address's name."""
        TCPServer.server_bind(self)

    @override
    def handle_error(self, request: object, client_address: object) -> None:
        """Print nothing: a power cut resets connections."""


class _Greeter(BaseRequestHandler):
    @override
    def handle(self) -> None:
        self.request.send(b"outside")


class _NameServer(BaseRequestHandler):
    @override
    def handle(self) -> None:
        data, sender = self.request
        response = dns.message.make_response(dns.message.from_wire(data), recursion_available=True)
        (question,) = response.question
        if question.name.to_text().lower() != "outside.test.":
            response.set_rcode(dns.rcode.NXDOMAIN)
        elif question.rdtype == dns.rdatatype.A:
            response.answer.append(dns.rrset.from_text(question.name, 1, "IN", "A", OUTSIDE))
        sender.sendto(response.to_wire(), self.client_address)


def _image(name: str, version: str) -> Image:
    settings = {"Cmd": ["probe", "serve"]} | _SETTINGS[name]
    return Image((f"OF_IMAGE={version}",), settings, layer=_layer())


@cache
def _layer() -> bytes:
    """Return the files of all images. A text is the target of a link, and None a directory."""
    of_root: dict[str, bytes | str | None] = dict.fromkeys(("bin", "etc", "scratch", "memory"))
    of_root |= {f"bin/{name}": require(name).read_bytes() for name in ("probe", "busybox")}
    of_root |= {f"bin/{name}": "busybox" for name in ("sh", "cat", "cp", "ls", "grep")}
    of_root |= {"etc/passwd": _PASSWD, "etc/group": _GROUP}
    of_app = {"data": None, "data/sub": None, "data/sub/seed": b"of the image\n"}
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w") as archive:
        for name, content in (of_root | of_app).items():
            entry = tarfile.TarInfo(name)
            # From its second start on, Docker gives a tmpfs the mode of its mount point.
            entry.mode = 0o1777 if name in ("scratch", "memory") else 0o755
            entry.uid, entry.gid = (1000, 1001) if name in of_app else (0, 0)
            if content is None:
                entry.type = tarfile.DIRTYPE
            elif isinstance(content, str):
                entry.type, entry.linkname = tarfile.SYMTYPE, content
            data = content if isinstance(content, bytes) else b""
            entry.size = len(data)
            archive.addfile(entry, io.BytesIO(data))
    return layer.getvalue()
