"""No two holders of a fence are ever open at once, in a seeded simulation of the whole protocol.

The rules of the servers and the state of the agents are the product's. The network, the clocks, the
store and the kernel are simulated. Terms are revoked and partners chosen at random, because that is
all that stale caches can affect.
"""

from __future__ import annotations

import heapq
import itertools
import math
import random  # noqa: TID251 - seeded
from collections import Counter
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Final

import pytest
from msgspec.structs import replace
from tests.support.effort import tries

from decube.agent.fencing.holds import FenceState
from decube.kube.fencing.ledger import (
    Assessment,
    Barrier,
    ExpiryTimer,
    Ledger,
    serve_request,
    with_fence,
)
from decube.kube.fencing.protocol import LEASE_S, PodReference, singleton_fence, volume_fence

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.agent.fencing.holds import Hold
    from decube.kube.fencing.protocol import FenceRequest, FenceResponse

pytestmark = pytest.mark.effort

NODES: Final = ("a", "b", "c")
SERVERS: Final = "servers"
SINGLETON: Final = singleton_fence("shop", "cron")
VOLUME: Final = volume_fence("data")
TICK_S: Final = 1.0
KERNEL_ROUNDING_S: Final = 1.0


@dataclass(eq=False)
class Sandbox:
    """A running pod. Without a hold, it is left from an earlier agent."""

    fence: str
    pod: PodReference
    hold: Hold | None
    open_until_s: float = -math.inf


class Machine:
    def __init__(self, simulation: Simulation, name: str) -> None:
        self.simulation, self.name = simulation, name
        self.sandboxes: list[Sandbox] = []
        self.paused_until_s = 0.0
        self._rate, self._offset_s = (
            simulation.dice.uniform(0.99, 1.01),
            simulation.dice.uniform(0, 1e4),
        )
        self._request: FenceRequest | None = None
        self._requested_s = -math.inf
        self.state = FenceState(name, simulation.new_id)

    @property
    def now_s(self) -> float:
        return self._offset_s + self.simulation.now_s * self._rate

    def restart_agent(self) -> None:
        self.state, self._request = FenceState(self.name, self.simulation.new_id), None
        for sandbox in self.sandboxes:
            is_adopted = self.simulation.dice.random() < 0.7
            sandbox.hold = self.state.add_hold(sandbox.fence, sandbox.pod) if is_adopted else None

    def reboot(self) -> None:
        self.sandboxes.clear()
        self.restart_agent()

    def start_pod(self, fence: str) -> None:
        if not any(sandbox.hold and sandbox.fence == fence for sandbox in self.sandboxes):
            pod = PodReference("shop", "pod", self.simulation.new_id())
            self.sandboxes.append(Sandbox(fence, pod, self.state.add_hold(fence, pod)))

    def stop_pod(self, sandbox: Sandbox) -> None:
        self.sandboxes.remove(sandbox)
        if sandbox.hold is not None:
            self.state.remove_hold(sandbox.hold)

    def tick(self) -> None:
        simulation, state = self.simulation, self.state
        if self._request is None or self.now_s - self._requested_s > 2.5:
            self._requested_s = self.now_s
            self._request = request = state.next_request(self.now_s)
            for _ in range(simulation.dice.choice((1, 1, 3))):
                simulation.send(self.name, SERVERS, partial(simulation.serve, self, request))
        state.renew_as_own_partner(self.now_s)
        for hold in state.holds_to_renew_by_partner():
            if hold.partner != self.name:
                partner = simulation.machines[hold.partner]
                ask = partial(partner.respond_as_partner, self, hold.term, self.now_s)
                simulation.send(self.name, hold.partner, ask)
        for sandbox in list(self.sandboxes):
            if sandbox.hold is None:
                continue
            # The runtime may hang, so the fence must hold without the stop.
            if sandbox.hold.has_ended and simulation.dice.random() < 0.3:
                self.stop_pod(sandbox)
            elif sandbox.hold.deadline_s > self.now_s:
                until_s = sandbox.hold.deadline_s + KERNEL_ROUNDING_S
                sandbox.open_until_s = (until_s - self._offset_s) / self._rate

    def respond_as_partner(self, holder: Machine, term: str, requested_s: float) -> None:
        if term in self.state.renewable:
            renew = partial(holder.receive_renewal, term, requested_s)
            self.simulation.send(self.name, holder.name, renew)

    def receive_renewal(self, term: str, requested_s: float) -> None:
        self.state.apply_partner_renewal(term, requested_s)

    def receive_response(self, request: FenceRequest, response: FenceResponse) -> None:
        if request is self._request:
            self._request = None
            self.state.apply_response(request, response, self._requested_s, self.now_s)


class Simulation:
    def __init__(self, seed: int, *, loss: float = 0.05) -> None:
        self.dice, self.now_s, self._loss = random.Random(seed), 0.0, loss  # noqa: S311 - seeded
        self._numbers = itertools.count()
        self._events: list[tuple[float, int, Callable[[], None]]] = []
        self.machines = {name: Machine(self, name) for name in NODES}
        self.cuts: set[tuple[str, str]] = set()
        self.ledger, self._revision, self._timer = Ledger(), 0, ExpiryTimer()
        self.partners = dict(zip(NODES, (*NODES[1:], NODES[0]), strict=True))
        self.seen = Counter[str]()

    def new_id(self) -> str:
        return str(next(self._numbers))

    def later(self, delay_s: float, action: Callable[[], None]) -> None:
        heapq.heappush(self._events, (self.now_s + delay_s, next(self._numbers), action))

    def delay_s(self) -> float:
        is_held_up = self.dice.random() < self._loss
        return self.dice.uniform(0, 60 if is_held_up else 0.2)

    def send(self, source: str, target: str, deliver: Callable[[], None]) -> None:
        def arrive() -> None:
            machine = self.machines.get(target)
            if machine is not None and machine.paused_until_s > self.now_s:
                self.later(machine.paused_until_s - self.now_s + 0.01, arrive)
            else:
                deliver()

        if (source, target) not in self.cuts and self.dice.random() >= self._loss:
            self.later(self.delay_s(), arrive)

    def write_later(self, ledger: Ledger, then: Callable[[], None] = lambda: None) -> None:
        """Compare and swap after a delay, as a server that has read the ledger just now."""
        revision, is_read_only = self._revision, ledger == self.ledger

        def swap() -> None:
            if is_read_only:
                then()
            elif revision == self._revision:
                self.ledger, self._revision = ledger, revision + 1
                then()

        self.later(self.delay_s(), swap)

    def serve(self, machine: Machine, request: FenceRequest) -> None:
        node = machine.name
        assessments = {claim.id: Assessment(self.partners[node]) for claim in request.claims}
        ledger, response = serve_request(self.ledger, node, request, assessments, self.new_id)
        respond = partial(machine.receive_response, request, response)
        self.write_later(ledger, partial(self.send, SERVERS, node, respond))

    def lead(self) -> None:
        ledger = self._timer.without_expired(self.ledger, self.now_s)
        self.seen["expiries"] += ledger != self.ledger
        if ledger.barrier and set(ledger.barrier.confirmed_by) == set(NODES):
            ledger = replace(ledger, barrier=replace(ledger.barrier, is_confirmed=True))
        self.write_later(ledger)

    def revoke(self, name: str) -> None:
        if fence := self.ledger.fences.get(name):
            self.write_later(with_fence(self.ledger, name, replace(fence, is_revoked=True)))

    def restore(self) -> None:
        self.ledger, self._revision = Ledger(barrier=Barrier(self.new_id())), self._revision + 1

    def disturb(self) -> None:  # noqa: C901 - one case for each fault
        dice = self.dice
        machine, fence = dice.choice(list(self.machines.values())), dice.choice((SINGLETON, VOLUME))
        name, other = machine.name, dice.choice((*NODES, SERVERS, SERVERS, SERVERS))
        match dice.randrange(60):
            case 0 | 1 | 2 | 3 | 4 | 5:
                self.cuts.add(dice.choice(((name, other), (other, name))))
            case 6 | 7:
                self.cuts.clear()
            case 8 | 9 | 10:
                machine.restart_agent()
            case 11:
                machine.reboot()
            case 12:
                machine.paused_until_s = self.now_s + dice.uniform(0, 30)
            case 13:
                self._timer = ExpiryTimer()
            case 14 | 15 | 16 | 17:
                self.revoke(fence)
            case 18 | 19 | 20:
                self.partners[name] = dice.choice(NODES)
            case 21 | 22 | 23 | 24 | 25 | 26 if machine.sandboxes:
                machine.stop_pod(dice.choice(machine.sandboxes))
            case 27 if dice.random() < 0.1:
                self.restore()
            case number if number >= 40:
                machine.start_pod(fence)

    def open_holders(self, fence: str) -> set[str]:
        return {
            sandbox.pod.uid if fence == SINGLETON else name
            for name, machine in self.machines.items()
            for sandbox in machine.sandboxes
            if sandbox.fence == fence and sandbox.open_until_s > self.now_s
        }

    def run(self, duration_s: float, *, is_disturbed: bool = False) -> None:
        for _ in range(int(duration_s / TICK_S)):
            end_s = self.now_s + TICK_S
            while self._events and self._events[0][0] <= end_s:
                self.now_s, _, action = heapq.heappop(self._events)
                action()
            self.now_s = end_s
            if is_disturbed:
                self.disturb()
            self.lead()
            for machine in self.machines.values():
                if machine.paused_until_s <= self.now_s:
                    machine.tick()
            for fence in (SINGLETON, VOLUME):
                holders = self.open_holders(fence)
                assert len(holders) <= 1, f"{fence} is open for {holders} at {self.now_s} s"
                self.seen["open"] += len(holders)


@pytest.mark.parametrize("seed", range(tries(quick=6, slow=2000)))
def test_no_two_holders_are_open_at_once(seed: int) -> None:
    simulation = Simulation(seed)
    simulation.run(800, is_disturbed=True)
    assert simulation.seen["open"]
    assert simulation.seen["expiries"]


def simulation_with_a_holder() -> Simulation:
    """Return a simulation without chance, in which `a` holds the fence and `b` is its partner."""
    simulation = Simulation(0, loss=0)
    simulation.machines["a"].start_pod(VOLUME)
    simulation.run(5)
    assert simulation.open_holders(VOLUME) == {"a"}
    return simulation


@pytest.mark.parametrize("cuts", [{(node, SERVERS) for node in NODES}, {("a", "b"), ("b", "a")}])
def test_a_holder_stays_open_while_it_reaches_the_servers_or_its_partner(
    cuts: set[tuple[str, str]],
) -> None:
    simulation = simulation_with_a_holder()
    simulation.cuts, before = cuts, simulation.seen["open"]
    simulation.run(100)
    assert simulation.seen["open"] - before == 100


def test_a_successor_waits_for_a_partner_that_has_not_heard_of_the_revocation() -> None:
    simulation = simulation_with_a_holder()
    simulation.cuts = {("a", SERVERS), ("b", SERVERS)}
    simulation.run(2)
    simulation.revoke(VOLUME)
    simulation.machines["c"].start_pod(VOLUME)
    simulation.run(100)
    assert simulation.open_holders(VOLUME) == {"a"}
    simulation.cuts = {("a", SERVERS)}
    simulation.run(25)
    assert simulation.open_holders(VOLUME) == {"c"}


def test_a_restarted_agent_takes_its_fence_over_without_a_gap() -> None:
    simulation = simulation_with_a_holder()
    machine, before = simulation.machines["a"], simulation.seen["open"]
    machine.state = FenceState("a", simulation.new_id)
    (sandbox,) = machine.sandboxes
    sandbox.hold = machine.state.add_hold(VOLUME, sandbox.pod)
    simulation.run(30)
    assert simulation.seen["open"] - before == 30


def test_a_fence_that_was_taken_over_is_released_only_after_the_lease_of_an_orphan() -> None:
    simulation = simulation_with_a_holder()
    machine = simulation.machines["a"]
    machine.state, machine.sandboxes[0].hold = FenceState("a", simulation.new_id), None
    machine.start_pod(VOLUME)
    simulation.machines["c"].start_pod(VOLUME)
    simulation.run(4)
    machine.stop_pod(machine.sandboxes[1])
    simulation.run(15)
    assert simulation.open_holders(VOLUME) == {"c"}


def test_a_lease_counts_from_its_request_however_late_the_response_is() -> None:
    state = FenceState("a", lambda: "claim")
    hold = state.add_hold(VOLUME, PodReference("shop", "db", "1"))
    request = state.next_request(100)
    _, response = serve_request(Ledger(), "a", request, {"claim": Assessment("b")}, lambda: "term")
    state.apply_response(request, response, requested_s=100, now_s=109)
    assert hold.deadline_s == 100 + LEASE_S
