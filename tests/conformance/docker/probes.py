"""The test's end of the probes (tools/peers/probe): which run, what they did, and what they see."""

from __future__ import annotations

import json
import os
import select
import socket
import struct
from collections import Counter, defaultdict
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from socketserver import StreamRequestHandler, ThreadingUnixStreamServer
from threading import Thread
from typing import Final, Self, override

type Report = dict[str, str]

_RESPONSE_S_MAX: Final = 120
_CGROUPS: Final = Path("/sys/fs/cgroup")
_NAMESPACES: Final = ("pid", "ipc", "net")


@dataclass(eq=False)
class Probe:
    """One run of a container."""

    facts: Report
    """What it saw at its start."""
    connection: socket.socket

    @property
    def has_ended(self) -> bool:
        poll = select.poll()
        poll.register(self.connection, select.POLLRDHUP)
        return bool(poll.poll(0))

    def request(self, action: str, **arguments: object) -> Report:
        """Let it act, and return its response. One that has ended gives none."""
        self.connection.settimeout(_RESPONSE_S_MAX)
        with suppress(ConnectionError), self.connection.makefile() as lines:
            self.connection.sendall(json.dumps({"action": action, **arguments}).encode())
            return dict(json.loads(lines.readline() or "{}"))
        return {}


class Probes(ThreadingUnixStreamServer):
    """The probes of one machine, by `PROJECT/SERVICE`."""

    request_queue_size = socket.SOMAXCONN

    def __init__(self, path: Path) -> None:
        # The address of a Unix socket is short, so it is bound through its directory's descriptor.
        directory = os.open(path.parent, os.O_PATH)
        super().__init__(f"/proc/self/fd/{directory}/{path.name}", _Event)
        os.close(directory)
        path.chmod(0o666)
        self.machine_process = Path("/proc/self")
        """The directory of a process of the machine, with whose namespaces others are compared."""
        self.started: defaultdict[str, list[Probe]] = defaultdict(list)
        self.events: list[tuple[str, str]] = []
        """Each service and event of the current step, in their order."""

    def running(self, service: str) -> list[Probe]:
        return [probe for probe in self.started[service] if not probe.has_ended]

    def count_events(self, service: str) -> Counter[str]:
        return Counter(event for name, event in self.events[:] if name == service)

    @override
    def __enter__(self) -> Self:
        Thread(target=self.serve_forever, args=(0.1,)).start()
        return self

    @override
    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()
        for probes in self.started.values():
            for probe in probes:
                probe.connection.close()

    @override
    def shutdown_request(self, request: socket.socket) -> None:  # type: ignore[override]
        """Close only this descriptor: a `Probe` has another one."""
        request.close()


class _Event(StreamRequestHandler):
    server: Probes

    @override
    def handle(self) -> None:
        with suppress(OSError):  # A power cut can end the container at any time.
            if line := self.rfile.readline():
                self._record(**json.loads(line))

    def _record(self, service: str, event: str, facts: Report | None) -> None:
        if facts:
            peer = self.connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)
            process = Path(f"/proc/{struct.unpack('3i', peer)[0]}")
            facts |= _cgroup_limits(process)
            for kind in _NAMESPACES:
                is_shared = (process / "ns" / kind).samefile(
                    self.server.machine_process / "ns" / kind
                )
                facts[f"has the machine's {kind} namespace"] = str(is_shared)
        self.server.events.append((service, event))
        self.connection.sendall(b"{}")
        if facts:  # Only now may it get requests.
            self.server.started[service].append(Probe(facts, self.connection.dup()))


def _cgroup_limits(process: Path) -> Report:
    """Return the limits of a process. It cannot read those of its pod itself."""
    lines = (line.split(":", 2) for line in (process / "cgroup").read_text().splitlines())
    paths = {name: path for _, names, path in lines for name in names.split(",")}

    def values(controller: str, *names: str) -> list[list[str]]:
        top = _CGROUPS / controller if controller in paths else _CGROUPS
        own = top / paths.get(controller, paths.get("", "")).lstrip("/")
        # The container's cgroup, and that of its pod.
        files = [[cgroup / name for name in names] for cgroup in (own, own.parent)]
        texts = (" ".join(file.read_text() for file in row if file.exists()) for row in files)
        return [text.split() for text in texts if text[:1].isdecimal()]

    memory = [int(row[0]) for row in values("memory", "memory.max", "memory.limit_in_bytes")]
    pids = [int(row[0]) for row in values("pids", "pids.max")]
    if "/pod" in paths.get("pids", paths.get("", "")).replace("-", "/"):
        pids = [count - 1 for count in pids]  # The sandbox takes one.
    quotas = values("cpu", "cpu.max", "cpu.cfs_quota_us", "cpu.cfs_period_us")
    # Larger limits are those of the machine.
    return {
        "limit of memory": str(min((size for size in memory if size < 1 << 30), default=None)),
        "limit of processes": str(min((count for count in pids if count < 1000), default=None)),
        "limit of CPUs": str(min((int(row[0]) / int(row[1]) for row in quotas), default=None)),
    }
