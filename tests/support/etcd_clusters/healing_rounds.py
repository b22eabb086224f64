"""Random faults of a managed etcd cluster under load, and the checks that it healed.

A round begins one or two faults, ends them, and waits until the cluster is complete. Then each
member must have each acknowledged write. In some rounds a machine is replaced by a new one with
another address, all members change their version of etcd, or all disks are lost and the managers
restore the newest backup.
"""

from __future__ import annotations

from random import Random  # noqa: TID251 - seeded
from threading import Event
from typing import TYPE_CHECKING, Final

from tests.support.etcd_clusters.checked_load import CheckedLoad, keys_at
from tests.support.etcd_clusters.complete_cluster import (
    log_sizes,
    logged_since,
    wait_until_complete,
)
from tests.support.etcd_clusters.machine_faults import FAULTS
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from tests.support.etcd_clusters.machine_faults import Fault
    from tests.support.etcd_clusters.separate_machines import SeparateMachines

# The last of this number of rounds.
VERSION_EVERY: Final = 5
NEW_MACHINE_EVERY: Final = 16
LOSS_EVERY: Final = 9
_WRITES_AFTER: Final = 10


class Rounds:
    """Rounds on one cluster. `seed` selects the faults and their times."""

    def __init__(self, machines: SeparateMachines, seed: int) -> None:
        self._machines = machines
        self._seed = seed
        self._dice = Random(seed)  # noqa: S311 - no secret
        self._number = 0
        # The highest revision that any client has seen.
        self._revision = 0
        self.actions: list[str] = []
        self.writes = 0
        self.slowest_s = 0.0

    def start(self) -> None:
        """Start the cluster. All machines lose power while they found it."""
        self._report(self._start)

    def _start(self) -> None:
        machines = self._machines
        self.actions.append("all machines lose power during the first start")
        machines.start()
        first = self._dice.choice(machines.machines)
        wait_until(
            lambda: first.logged("bootstraps a cluster"), f"{first.name} bootstraps the cluster"
        )
        self._pause(0.0, 1.0)
        for machine in machines.machines:
            machine.cut_power()
        machines.start()
        self._wait_until_complete()

    def run(self) -> None:
        """Run the next round."""
        self._number += 1
        if self._number % NEW_MACHINE_EVERY == 0:
            self._report(self._replace_by_new_machine)
        elif self._number % VERSION_EVERY == 0 and len(self._machines.versions) > 1:
            self._report(lambda: self._change_version(self._choose()))
        elif self._number % LOSS_EVERY == 0:
            self._report(self._lose_all_disks)
        else:
            self._report(lambda: self._survive(self._choose()))

    def _choose(self) -> list[Fault]:
        chosen = self._dice.sample(FAULTS, self._dice.choice((1, 2)))
        return chosen[:1] if all(fault.loses_data for fault in chosen) else chosen

    def survive(self, *faults: Fault) -> None:
        """Run a round with these faults."""
        self._number += 1
        self._report(lambda: self._survive(faults))

    def lose_all_disks(self) -> None:
        """Run a round in which all disks are lost."""
        self._number += 1
        self._report(self._lose_all_disks)

    def _report(self, run: Callable[[], None]) -> None:
        """Run a round. An error gets the seed, the actions and the logs."""
        self.actions = []
        sizes = log_sizes(self._machines.all)
        try:
            run()
        except AssertionError as error:
            raise AssertionError(
                f"seed {self._seed}, round {self._number}: {'; '.join(self.actions)}\n{error}\n"
                f"{logged_since(sizes, self._machines.all)}"
            ) from error

    def _survive(self, faults: Sequence[Fault]) -> None:
        self._check(self._live_through(faults))

    def _live_through(self, faults: Sequence[Fault]) -> CheckedLoad:
        """Return the load that ran during the faults and the healing."""
        machines = self._machines
        with self._load() as load:
            self._pause(0.2, 0.6)
            places = self._dice.sample(machines.machines, len(faults))
            for fault, machine in zip(faults, places, strict=True):
                self.actions.append(f"{fault.name} on {machine.name}")
                fault.begin(machines, machine)
                self._pause(0.1, 1.5)
            self._pause(0.1, 2.0)
            machines.heal()
            self._wait_until_complete()
            self._wait_for_writes(load)
        return load

    def change_version(self, *faults: Fault) -> None:
        """Run a round in which all members change their version, during these faults."""
        self._number += 1
        self._report(lambda: self._change_version(faults))

    def _change_version(self, faults: Sequence[Fault]) -> None:
        machines = self._machines
        present = machines.machines[0].version
        expected = next(version for version in machines.versions if version != present)
        self.actions.append(f"from etcd {present} to {expected}")
        # After a fault of the last round, a manager can start later than its etcd works.
        wait_until(lambda: self._upgrades_to(expected), "a manager takes the command")
        load = self._live_through(faults)
        # Until then, members restart one by one.
        wait_until(
            lambda: {machine.version for machine in machines.machines} == {expected},
            f"all members run {expected}",
        )
        self._wait_until_complete()
        self._check(load)

    def _upgrades_to(self, version: str) -> bool:
        try:
            self._machines.machines[0].run("upgrade", version)
        except AssertionError:
            return False
        return True

    def _replace_by_new_machine(self) -> None:
        """One machine never returns. A new one has another name and address."""
        machines = self._machines
        with self._load() as load:
            gone = self._dice.choice(machines.machines)
            new = machines.replace(gone)
            self.actions.append(f"{new.name} replaces {gone.name}")
            machines.start()
            self._wait_until_complete()
        self._check(load)

    def _lose_all_disks(self) -> None:
        """Only the writes after the last backup may be missing."""
        machines = self._machines
        self.actions.append("all disks are lost")
        with self._load() as load:
            self._wait_for_writes(load)
            written = load.ledger.revision
            wait_until(lambda: machines.saved_revision > written, "a backup has these writes")
            self._pause(0.1, 2.0)
            for machine in machines.machines:
                machine.cut_power()
                machine.lose_everything()
        saved = machines.saved_revision
        lost = load.ledger.forget_after(saved)
        self.actions.append(f"the backup has revision {saved}, {lost} writes are newer")
        machines.start()
        self._wait_until_complete()
        self._check(load)

    def _load(self) -> CheckedLoad:
        name = f"{self._seed}-{self._number}"
        return CheckedLoad(
            lambda: self._machines.urls, name=name, seed=self._seed, after=self._revision
        )

    def _wait_for_writes(self, load: CheckedLoad) -> None:
        expected = len(load.ledger.written) + _WRITES_AFTER
        wait_until(lambda: len(load.ledger.written) > expected, "writes are accepted")

    def _wait_until_complete(self) -> None:
        self.slowest_s = max(self.slowest_s, wait_until_complete(self._machines))

    def _check(self, load: CheckedLoad) -> None:
        ledger = load.ledger
        for machine, url in zip(self._machines.machines, self._machines.urls, strict=True):
            ledger.check(keys_at(url, load.prefix), machine.name)
        assert not ledger.violations, ledger.violations[:10]
        self._revision = ledger.revision
        self.writes += len(ledger.written)

    def _pause(self, shortest_s: float, longest_s: float) -> None:
        Event().wait(self._dice.uniform(shortest_s, longest_s))
