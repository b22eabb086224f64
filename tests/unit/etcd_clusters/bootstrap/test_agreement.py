"""Machines without data agree on one cluster, whatever is lost, late or restarted."""

from __future__ import annotations

import random  # noqa: TID251 - repeatable

import msgspec
import pytest
from tests.support.effort import tries

from decube.etcd_clusters.bootstrap.agreement import (
    Accept,
    Bootstrap,
    Commit,
    Join,
    Propose,
    Wait,
    next_step,
)
from decube.etcd_clusters.peers.metadata import BootstrapProposal, MemberMetadata


class SimulatedMachine:
    """A manager: its durable state, its metadata, and the peers' metadata that has reached it."""

    def __init__(self, name: str, size: int) -> None:
        self.metadata = MemberMetadata(
            name=name, peer_url=f"http://{name}:2380", client_url=name, size=size
        )
        self.seen: dict[str, MemberMetadata] = {}
        self.bootstrapped: BootstrapProposal | None = None
        self.alive = True

    def step(self) -> str:
        step = next_step(self.metadata, list(self.seen.values()))
        match step:
            case Propose(number, members):
                proposal = BootstrapProposal(
                    round=number,
                    proposer=self.metadata.name,
                    members=members,
                    token=f"{self.metadata.name}-{number}",
                )
                self._accept(proposal)
            case Accept(proposal):
                self._accept(proposal)
            case Commit(_):
                self._update(committed=True)
            case Bootstrap(proposal):
                self.bootstrapped = proposal
                self._update(committed=True, has_data=True, phase="starting")
            case Wait(reason):
                return reason
        return type(step).__name__

    def _accept(self, proposal: BootstrapProposal) -> None:
        self._update(round=proposal.round, accepted=proposal, committed=False)

    def _update(self, **fields: object) -> None:
        self.metadata = msgspec.structs.replace(self.metadata, **fields)


def exchange(machines: list[SimulatedMachine]) -> None:
    for machine in machines:
        machine.seen = {
            other.metadata.name: other.metadata for other in machines if other is not machine
        }


def settle(machines: list[SimulatedMachine]) -> None:
    for _ in range(20):
        exchange(machines)
        for machine in machines:
            if machine.bootstrapped is None:
                machine.step()


@pytest.mark.parametrize("size", [1, 3, 5])
def test_machines_bootstrap_one_cluster(size: int) -> None:
    machines = [SimulatedMachine(f"m{number}", size) for number in range(size)]
    settle(machines)
    (proposal,) = {machine.bootstrapped for machine in machines}
    assert proposal is not None
    assert len(proposal.members) == size


@pytest.mark.parametrize("size", [3, 5])
def test_a_missing_machine_prevents_the_cluster(size: int) -> None:
    machines = [SimulatedMachine(f"m{number}", size) for number in range(size - 1)]
    settle(machines)
    assert {machine.bootstrapped for machine in machines} == {None}
    assert machines[0].step() == f"found {size - 1} of {size} machines"


def test_an_initial_member_that_was_away_starts_with_the_others() -> None:
    machines = [SimulatedMachine(f"m{number}", 3) for number in range(3)]
    exchange(machines)
    machines[0].step()
    exchange(machines)
    machines[1].step()
    machines[2].step()
    exchange(machines)
    # The last machine does not see that the first one commits and starts.
    assert [machines[0].step(), machines[0].step()] == ["Commit", "Bootstrap"]
    assert machines[2].step() == "m0 waits for all machines"
    exchange(machines)
    assert machines[2].step() == "Bootstrap"
    assert machines[2].bootstrapped == machines[0].bootstrapped


def started_without_data() -> list[SimulatedMachine]:
    """Return machines that bootstrapped a cluster, where etcd ended before it created data."""
    machines = [SimulatedMachine(f"m{number}", 3) for number in range(3)]
    settle(machines)
    for machine in machines:
        machine.metadata = msgspec.structs.replace(
            machine.metadata, has_data=False, phase="waiting"
        )
    return machines


def test_initial_members_that_never_had_data_start_again() -> None:
    first, second, third = (machine.metadata for machine in started_without_data())
    assert first.accepted is not None
    with_data = msgspec.structs.replace(third, has_data=True, phase="starting")
    assert next_step(first, [second, with_data], has_started_etcd=True) == Bootstrap(first.accepted)


def test_an_initial_member_does_not_start_again_if_the_others_can_run_without_it() -> None:
    """It could have had data, and lost it before the manager looked."""
    first, second, third = (machine.metadata for machine in started_without_data())
    found = next_step(first, [], has_started_etcd=True)
    assert found == Wait("2 of the 3 machines that started the cluster are away")
    running = msgspec.structs.replace(third, has_data=True, phase="running")
    assert next_step(first, [second, running], has_started_etcd=True) == Join((third.client_url,))


def test_a_machine_without_data_joins_a_cluster_that_runs() -> None:
    empty, other = SimulatedMachine("m1", 3), SimulatedMachine("m2", 3)
    other.metadata = msgspec.structs.replace(other.metadata, phase="running", has_data=True)
    exchange([empty, other])
    assert next_step(empty.metadata, [other.metadata]) == Join(("m2",))


def test_data_that_is_not_served_prevents_a_new_cluster() -> None:
    machines = [SimulatedMachine(f"m{number}", 3) for number in range(3)]
    machines[2].metadata = msgspec.structs.replace(
        machines[2].metadata, phase="stopped", has_data=True
    )
    exchange(machines)
    assert machines[0].step() == "m2 has data, but etcd does not respond there"


def test_different_sizes_are_reported() -> None:
    machines = [SimulatedMachine("m1", 3), SimulatedMachine("m2", 1)]
    exchange(machines)
    assert "m2 wants a cluster of 1" in machines[0].step()


@pytest.mark.effort
@pytest.mark.parametrize("size", [3, 5])
def test_there_is_never_a_second_cluster(size: int) -> None:
    """Metadata is late, lost and seen by some machines only; managers restart at any moment."""
    for seed in range(tries(quick=100, slow=6_000)):
        draw = random.Random(seed)  # noqa: S311 - no secret
        # One spare machine: two proposals can have different members.
        machines = [SimulatedMachine(f"m{number}", size) for number in range(size + 1)]
        for _ in range(400):
            machine = draw.choice(machines)
            if draw.random() < 0.6:
                other = draw.choice(machines)
                if other is not machine:
                    machine.seen[other.metadata.name] = other.metadata
            elif draw.random() < 0.1:
                machine.seen.clear()
            elif machine.bootstrapped is None:
                machine.step()
        started = [machine.bootstrapped for machine in machines if machine.bootstrapped]
        with_majority = {
            proposal.token for proposal in started if started.count(proposal) > size // 2
        }
        assert len(with_majority) <= 1, f"seed {seed}"
