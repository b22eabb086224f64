"""Samples which machines have an IP on their interfaces."""

from __future__ import annotations

import socket
import time
from threading import Event, Lock, Thread
from typing import TYPE_CHECKING, Final, Self

from tests.support.waiting import wait_until

from decube.kit.net.ip_families import socket_family_of

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from tests.support.network.switch import MachineNetwork

_PERIOD_S: Final = 0.01


class AddressSampler:
    """Asks each machine's kernel in a thread. Leaving the context fails if two ever had an IP."""

    def __init__(self, ips: tuple[str, ...], machines: Mapping[str, MachineNetwork]) -> None:
        self.holders: dict[str, set[str]] = {ip: set() for ip in ips}
        self.samples = 0
        self._machines = dict(machines)
        self._duplicates: list[tuple[str, set[str]]] = []
        self._lock, self._stop = Lock(), Event()
        self._thread = Thread(target=self._run)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        was_running = self._thread.is_alive()
        self._stop.set()
        self._thread.join()
        assert was_running, "the sampler has crashed"
        assert not self._duplicates, f"on two machines: {self._duplicates[0]}"

    def set_machine(self, name: str, network: MachineNetwork | None) -> None:
        """Follow a machine's new network, or none while it is off."""
        with self._lock:
            self._machines.pop(name, None)
            self._machines |= {name: network} if network else {}

    def wait_for_holder(
        self, ip: str, accepts: Callable[[str], bool] = bool, limit_s: float = 90
    ) -> str:
        """Wait until an accepted machine has an IP, and return its name."""
        found: list[str] = []

        def has_holder() -> bool:
            found.extend(filter(accepts, self.holders[ip]))
            return bool(found)

        wait_until(has_holder, f"a machine holds {ip}", limit_s)
        return found[0]

    def _run(self) -> None:
        while not self._stop.is_set():
            with self._lock:
                for ip in self.holders:
                    holders = self._holders_of(ip)
                    # Reading takes time, in which an address can move.
                    if len(holders) > 1 and holders <= self._holders_of(ip):
                        self._duplicates.append((ip, holders))
                    self.holders[ip] = holders
            self.samples += 1
            time.sleep(_PERIOD_S)  # noqa: TID251 - polls other processes

    def _holders_of(self, ip: str) -> set[str]:
        return {name for name, network in self._machines.items() if _can_bind(network, ip)}


def _can_bind(network: MachineNetwork, ip: str) -> bool:
    with network.entered(), socket.socket(socket_family_of(ip), socket.SOCK_DGRAM) as probe:
        try:
            probe.bind((ip, 0))
        except OSError:
            return False
    return True
