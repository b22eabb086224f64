"""Networks of several machines on one switch. No packet leaves the test.

Each machine has its own network namespace with the address 172.30.0.N, and its programs use their
default ports. The test has the address 172.30.0.254, and reaches all machines during every cut.

With IPv6, the addresses are fd00::N and fd00::254.

Cuts need only iproute2: packets are sent to a hardware address that nobody has.
"""

from __future__ import annotations

import os
import subprocess
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Final

from tests.support.network.loopback_only import LoopbackOnly
from tests.support.tools import require

from decube.kit.net.ip_families import IPV4, IPV6

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

_NOWHERE: Final = "02:00:00:00:00:01"
_OF_TEST: Final = "02:00:00:00:01:fe"
"""A bridge would take its lowest port's, so a reboot would outdate the others' neighbour caches."""


class Switch:
    """The switch, and the network of the test."""

    def __init__(self, prefix: str = "172.30.0", families: Sequence[str] = (IPV4,)) -> None:
        require("root")
        require("ip")
        self._prefixes = [{IPV4: f"{prefix}.", IPV6: "fd00::"}[family] for family in families]
        self.address = self._addresses(254)[0]
        self._own = LoopbackOnly()
        self._machines: list[MachineNetwork] = []
        with self.entered():
            _ip(f"link add switch address {_OF_TEST} type bridge", "link set switch up")
            _add_addresses("switch", self._addresses(254))

    def add(self) -> MachineNetwork:
        """Connect a new machine."""
        self._machines.append(self._connect(len(self._machines) + 1))
        return self._machines[-1]

    def reset(self, machine: MachineNetwork) -> MachineNetwork:
        """Replace a machine's network by a new one with the same address, as a reboot does."""
        index = self._machines.index(machine)
        with self.entered():
            _ip(f"link delete port{index + 1}")
        machine.close()
        self._machines[index] = self._connect(index + 1)
        return self._machines[index]

    def limit_rate(self, machine: MachineNetwork, rate: str) -> None:
        """Give a machine's link a rate in both directions, such as "20mbit"."""
        queue = f"root tbf rate {rate} burst 64kb latency 200ms"
        with self.entered():
            _run("tc", f"qdisc replace dev port{self._machines.index(machine) + 1} {queue}")
        with machine.entered():
            _run("tc", f"qdisc replace dev eth0 {queue}")

    def _addresses(self, number: int) -> list[str]:
        return [f"{prefix}{number}" for prefix in self._prefixes]

    def _connect(self, number: int) -> MachineNetwork:
        network = LoopbackOnly()
        machine = MachineNetwork(self._addresses(number)[0], network)
        with self.entered():
            namespace_path = f"/proc/{os.getpid()}/fd/{network.descriptor}"
            _ip(
                f"link add port{number} type veth peer name eth0 netns {namespace_path}",
                f"link set port{number} master switch up",
            )
        with machine.entered():
            _ip(f"link set eth0 address 02:00:00:00:01:{number:02x} up")
            _add_addresses("eth0", self._addresses(number))
            _ip(*(f"route add default via {gateway}" for gateway in self._addresses(254)))
        return machine

    @contextmanager
    def entered(self) -> Iterator[None]:
        """Move this thread to the network of the test."""
        with self._own.entered():
            yield

    def close(self) -> None:
        """Let the networks end with their last processes."""
        for machine in self._machines:
            machine.close()
        self._own.close()


class MachineNetwork:
    """The network of one machine."""

    def __init__(self, address: str, network: LoopbackOnly) -> None:
        self.address = address
        self._network = network
        self._identity = os.fstat(network.descriptor).st_ino

    @contextmanager
    def entered(self) -> Iterator[None]:
        """Move this thread to the machine. New processes run there."""
        with self._network.entered():
            yield

    def processes(self) -> list[int]:
        """Return all processes of the machine."""
        return [int(path.name) for path in Path("/proc").glob("[0-9]*") if self._has(path)]

    def _has(self, process: Path) -> bool:
        try:
            return (process / "ns" / "net").stat().st_ino == self._identity
        except OSError:
            return False

    def change_address(self, address: str) -> None:
        """Replace the machine's IPv4 address by another one of the switch."""
        with self.entered():
            _ip(f"address delete {self.address}/24 dev eth0")
            _add_addresses("eth0", [address])
            _ip(f"route replace default via {address.rpartition('.')[0]}.254")
        self.address = address

    def routes(self, selector: str) -> list[str]:
        """Return the lines of `ip route show`."""
        with self.entered():
            command = ["ip", "route", "show", *selector.split()]
            return subprocess.check_output(command, text=True).splitlines()

    def cut_to(self, others: Iterable[str]) -> None:
        """Lose all packets from this machine to these addresses."""
        with self.entered():
            _ip(*(f"neigh replace {at} lladdr {_NOWHERE} dev eth0" for at in others))

    def unplug(self) -> None:
        """Lose all packets in both directions, until the switch resets the network."""
        with self.entered():
            _ip("link set eth0 down")

    def slow_down(self) -> None:
        """Send slowly, and lose what does not fit into a short queue."""
        with self.entered():
            _run("tc", "qdisc replace dev eth0 root tbf rate 400kbit burst 5kb latency 20ms")

    def heal(self) -> None:
        """Undo all cuts and limits of this machine."""
        with self.entered():
            _ip("neigh flush dev eth0 nud permanent")
            _run("tc", "qdisc delete dev eth0 root", check=False)

    def close(self) -> None:
        """Let the network end with its last process."""
        self._network.close()


def _add_addresses(link: str, addresses: Iterable[str]) -> None:
    for address in addresses:
        length, flags = (64, "nodad") if ":" in address else (24, "")
        _ip(f"address add {address}/{length} dev {link} {flags}")


def _ip(*commands: str) -> None:
    for command in commands:
        _run("ip", command)


def _run(program: str, arguments: str, *, check: bool = True) -> None:
    done = subprocess.run(
        [program, *arguments.split()], capture_output=True, text=True, check=False
    )
    assert not check or done.returncode == 0, (program, arguments, done.stderr)
