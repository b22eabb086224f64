"""Machines with pods: networks that respond with their name. No packet leaves the test.

Pod M of machine N has the address 10.244.N.M, or fd00:244:N::M in an IPv6 network. Machines have
routes to each other's pods.
"""

from __future__ import annotations

import re
import selectors
import socket
import subprocess
from contextlib import ExitStack, contextmanager
from pathlib import Path
from threading import Thread
from typing import TYPE_CHECKING, Final

from tests.support.network.loopback_only import LoopbackOnly
from tests.support.network.switch import Switch

from decube.agent.network.cni_config import BRIDGE

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.network.switch import MachineNetwork

PORT: Final = 8080
"""Where pods listen, with TCP and UDP."""
_RESPONSE_S_MAX: Final = 2.0
"""Responses take less than a millisecond. Dropped packets never get a response."""


class Pod:
    """The network of a pod, with a server that responds with the pod's name and the client."""

    def __init__(self, machine: MachineNetwork, address: str) -> None:
        self.address = address
        self._network = LoopbackOnly()
        namespace_path = f"/proc/self/fd/{self._network.descriptor}"
        port = "p" + address.replace(".", "").replace(":", "")
        with machine.entered():
            _ip(
                f"link add {port} type veth peer name eth0 netns {namespace_path}",
                self._network.descriptor,
            )
            _ip(f"link set {port} master {BRIDGE} up")
            _ip(f"link set {port} type bridge_slave hairpin on")
        gateway = re.sub(r"\d+$", "1", address)
        with self.entered():
            _ip("link set eth0 up")
            _add_address(address, "eth0")
            _ip(f"route add default via {gateway}")
            self._listener = socket.create_server(("", PORT), family=_socket_family(address))
            self._datagrams = socket.socket(_socket_family(address), socket.SOCK_DGRAM)
            self._datagrams.bind(("", PORT))
        self._wake, self._end = socket.socketpair()
        self._thread = Thread(target=self._serve, name=f"pod {address}")
        self._thread.start()

    @contextmanager
    def entered(self) -> Iterator[None]:
        """Move this thread to the pod."""
        with self._network.entered():
            yield

    def add_addresses(self, numbers: range) -> list[str]:
        """Let the pod also respond at other addresses of its machine, and return them."""
        added = [f"{self.address.rpartition('.')[0]}.{number}" for number in numbers]
        with self.entered():
            for address in added:
                _ip(f"address add {address}/24 dev eth0")
        return added

    def _serve(self) -> None:
        with selectors.DefaultSelector() as ready:
            for sock in (self._listener, self._datagrams, self._end):
                ready.register(sock, selectors.EVENT_READ)
            while True:
                for key, _ in ready.select():
                    if key.fileobj is self._end:
                        return
                    if key.fileobj is self._listener:
                        connection, (client, *_) = self._listener.accept()
                        with connection:
                            own = connection.getsockname()[0]
                            connection.sendall(f"{own} {client}".encode())
                    else:
                        _, sender = self._datagrams.recvfrom(100)
                        self._datagrams.sendto(f"{self.address} {sender[0]}".encode(), sender)

    def close(self) -> None:
        """Stop the server and remove the network."""
        self._wake.close()
        self._thread.join()
        for sock in (self._listener, self._datagrams, self._end):
            sock.close()
        self._network.close()


class PodNetwork:
    """Two machines with pods, and a third without any as a client from outside."""

    def __init__(self, *, is_ipv6: bool = False) -> None:
        self._pod_address = "fd00:244:{}::{}" if is_ipv6 else "10.244.{}.{}"
        self._open = ExitStack()
        switch = Switch()
        self._open.callback(switch.close)
        self.machines = [switch.add(), switch.add()]
        self.outside = switch.add()
        for number, machine in enumerate((*self.machines, self.outside) if is_ipv6 else (), 1):
            machine.address = f"fd00:99::{number}"
            with machine.entered():
                _add_address(machine.address, "eth0")
                _ip("route add default via fd00:99::254")
        forwarding = "ipv6/conf/all/forwarding" if is_ipv6 else "ipv4/ip_forward"
        for number, machine in enumerate(self.machines, 1):
            with machine.entered():
                Path("/proc/sys/net", forwarding).write_text("1")
                _ip(f"link add {BRIDGE} type bridge")
                _ip(f"link set {BRIDGE} up")
                _add_address(self._pod_address.format(number, 1), BRIDGE)
                for other, peer in enumerate(self.machines, 1):
                    if peer is not machine:
                        _ip(f"route add {self.pod_cidr(other)} via {peer.address}")

    def pod_cidr(self, machine: int) -> str:
        """Return the pod CIDR of machine 1 or 2."""
        return _with_prefix_length(self._pod_address.format(machine, 0))

    def add_pod(self, machine: int, number: int) -> Pod:
        """Start a pod on machine 1 or 2."""
        pod = Pod(self.machines[machine - 1], self._pod_address.format(machine, number))
        self._open.callback(pod.close)
        return pod

    def close(self) -> None:
        """Stop all pods and remove the networks."""
        self._open.close()


def ask(source: Pod | MachineNetwork, address: str, port: int) -> tuple[str, str]:
    """Connect from a network. Return the pod that responds, and the client's address as it sees it.

    Raises `ConnectionRefusedError` or `TimeoutError`.
    """
    with source.entered(), socket.create_connection((address, port), _RESPONSE_S_MAX) as connection:
        pod, client = connection.recv(100).decode().split()
        return pod, client


@contextmanager
def datagrams(source: Pod | MachineNetwork, address: str, port: int) -> Iterator[socket.socket]:
    """Open a UDP socket that sends from one port to an address."""
    with source.entered():
        opened = socket.socket(_socket_family(address), socket.SOCK_DGRAM)
    with opened:
        opened.settimeout(_RESPONSE_S_MAX)
        opened.connect((address, port))
        yield opened


def _socket_family(address: str) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in address else socket.AF_INET


def _with_prefix_length(address: str) -> str:
    return f"{address}/{64 if ':' in address else 24}"


def _add_address(address: str, device: str) -> None:
    if ":" in address:  # IPv6 would wait for duplicate address detection, also of link-local IPs.
        _ip(f"address add fe80::{address.rpartition(':')[2]}/64 dev {device} nodad")
    _ip(f"address add {_with_prefix_length(address)} dev {device}" + " nodad" * (":" in address))


def _ip(command: str, *descriptors: int) -> None:
    done = subprocess.run(
        ["ip", *command.split()],
        capture_output=True,
        text=True,
        check=False,
        pass_fds=descriptors,
    )
    assert done.returncode == 0, (command, done.stderr)
