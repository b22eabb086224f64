"""A divided network never has two clusters, however many spare machines there are."""

from __future__ import annotations

import random  # noqa: TID251 - repeatable
from typing import TYPE_CHECKING

import msgspec
import pytest
from tests.support.effort import tries

from decube.etcd_clusters.bootstrap.absent_data import bootstrap_blocker, machines_with_data
from decube.etcd_clusters.bootstrap.agreement import Accept, Bootstrap, Commit, Propose, next_step
from decube.etcd_clusters.peers.machines import Machine
from decube.etcd_clusters.peers.metadata import BootstrapProposal, MemberMetadata, RestoreOrder

if TYPE_CHECKING:
    from collections.abc import Sequence

OLD = 7


def metadata(name: str, size: int = 3, **fields: object) -> MemberMetadata:
    plain = MemberMetadata(name=name, peer_url=f"http://{name}:2380", client_url=name, size=size)
    return msgspec.structs.replace(plain, **fields)


def heard(found: MemberMetadata, state: str = "alive") -> Machine:
    return Machine(found.name, state, 0.0, found)


def test_a_machine_remembers_who_had_data() -> None:
    own, member = metadata("m4"), metadata("m1", has_data=True, cluster_id=OLD, phase="running")
    remembered = machines_with_data(own, [heard(member)], ())
    assert "m1 has data, but is away" in bootstrap_blocker(own, [], remembered, ())
    assert machines_with_data(own, [], remembered) == remembered
    # It came back without data.
    assert machines_with_data(own, [heard(metadata("m1"))], remembered) == ()
    # An administrator replaced its cluster.
    replaced = RestoreOrder(given_at=None, machine="m2", replaces=(OLD,))  # type: ignore[arg-type]
    assert machines_with_data(own, [heard(metadata("m2", order=replaced))], remembered) == ()


def test_machines_that_left_a_running_cluster_are_forgotten() -> None:
    own, member = metadata("m4"), metadata("m2", has_data=True, cluster_id=OLD, phase="running")
    former = metadata("m1", has_data=True, cluster_id=OLD)
    known = machines_with_data(own, [heard(member)], [former])
    assert [entry.name for entry in known] == ["m2"]


class DividedMachine:
    """A manager that sees the present metadata of the machines on its side of the network."""

    def __init__(self, name: str, size: int, total: int) -> None:
        self.metadata = metadata(name, size)
        self.bootstrapped: BootstrapProposal | None = None
        self._total = total

    def step(self, others: Sequence[MemberMetadata]) -> None:
        step = next_step(self.metadata, others)
        missing = ["away:7980"] * (self._total - len(others) - 1)
        if isinstance(step, Propose | Accept | Commit) and bootstrap_blocker(
            self.metadata, [heard(other) for other in others], (), missing
        ):
            return
        match step:
            case Propose(number, members):
                token = f"{self.metadata.name}-{number}"
                proposed = BootstrapProposal(
                    round=number, proposer=self.metadata.name, members=members, token=token
                )
                self._update(round=number, accepted=proposed, committed=False)
            case Accept(proposal):
                self._update(round=proposal.round, accepted=proposal, committed=False)
            case Commit(_):
                self._update(committed=True)
            case Bootstrap(proposal):
                self.bootstrapped = proposal
                self._update(committed=True, has_data=True, phase="starting")

    def _update(self, **fields: object) -> None:
        self.metadata = msgspec.structs.replace(self.metadata, **fields)


@pytest.mark.effort
@pytest.mark.parametrize(("size", "total"), [(3, 5), (3, 6), (3, 9), (5, 10)])
def test_a_divided_network_has_one_cluster(size: int, total: int) -> None:
    """Each side with enough spare machines bootstrapped its own."""
    bootstrapped = 0
    for seed in range(tries(quick=30, slow=2_000)):
        draw = random.Random(seed)  # noqa: S311 - no secret
        machines = [DividedMachine(f"m{number}", size, total) for number in range(total)]
        sides = [0] * total
        for _ in range(300):
            if draw.random() < 0.1:
                share = draw.random()
                sides = [int(draw.random() < share) for _ in machines]
            at = draw.randrange(total)
            if machines[at].bootstrapped is None:
                side = [
                    entry.metadata
                    for n, entry in enumerate(machines)
                    if n != at and sides[n] == sides[at]
                ]
                machines[at].step(side)
        started = [machine.bootstrapped for machine in machines if machine.bootstrapped]
        able = {entry.token for entry in started if started.count(entry) > size // 2}
        assert len(able) <= 1, f"seed {seed}"
        bootstrapped += len(able)
    assert bootstrapped
