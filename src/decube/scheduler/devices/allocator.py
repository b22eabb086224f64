"""Finds devices for a pod's claims on one group of nodes, by a depth-first search.

It tries requests, alternatives and devices in upstream's order, and so finds the same devices. It
first drops the devices that cannot match, and skips each branch that has too few of them left.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kube.devices.claims import DEVICES_PER_CLAIM_MAX, tolerates_device_taint
from decube.kube.quantities import parse_quantity
from decube.scheduler.devices.budget import OutOfSteps, WorkBudget
from decube.scheduler.devices.capacity import capacity_to_consume

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.kube.quantities import Quantity
    from decube.scheduler.cache.device_inventory import (
        CounterId,
        Device,
        DeviceId,
        DeviceUsage,
        NodeGroup,
        PoolId,
    )
    from decube.scheduler.devices.requests import Alternative

CANNOT_ALLOCATE: Final = "cannot allocate all claims"
TIMED_OUT: Final = "timed out trying to allocate devices"
_SEARCH_STEPS_MAX: Final = 20_000
_STEPS_PER_GROUP: Final = 10
_CANDIDATE_STEPS_MAX: Final = 100_000
_KNOWN_SELECTORS_PER_STEP: Final = 4


class Pick(NamedTuple):
    """A device for a request. `amounts` is what it consumes, if it takes only a share."""

    request: Alternative
    device: Device
    amounts: dict[str, Quantity] | None


def allocate(
    requests: Sequence[Sequence[Alternative]],
    group: NodeGroup,
    usage: DeviceUsage,
    budget: WorkBudget,
) -> list[Pick] | str:
    """Return devices for all requests, or why there are none.

    Raises `OutOfSteps` if the budget ends first. The results of selectors are kept in that case.
    """
    budget.require_steps_left()
    # Finding the candidates cannot continue in a later attempt, so it has a limit of its own.
    candidate_steps = len(group.devices) * sum(
        1 + len(request.selectors) // _KNOWN_SELECTORS_PER_STEP
        for alternatives in requests
        for request in alternatives
    )
    budget.steps_left -= _STEPS_PER_GROUP
    if candidate_steps > _CANDIDATE_STEPS_MAX:
        return TIMED_OUT
    budget.steps_left -= candidate_steps
    search = _Search(requests, group, usage, budget)
    try:
        return search.picks if search.run() else search.reason
    except OutOfSteps:
        return TIMED_OUT
    finally:
        budget.steps_left -= search.steps


class _Search:
    def __init__(
        self,
        requests: Sequence[Sequence[Alternative]],
        group: NodeGroup,
        usage: DeviceUsage,
        budget: WorkBudget,
    ) -> None:
        self._requests, self._group, self._usage = requests, group, usage
        self.reason = CANNOT_ALLOCATE
        self.steps = 0
        self.picks: list[Pick] = []
        self._counts: Counter[int] = Counter()
        """The number of picks of each claim."""
        self._takers: dict[DeviceId, list[Pick]] = {}
        self._attributes: dict[tuple[int, int], list[object]] = {}
        self._free_counters: dict[PoolId, dict[CounterId, int]] = {}
        self._candidates = {
            alternative: self._find_candidates(alternative, budget)
            for alternatives in requests
            for alternative in alternatives
        }

    def run(self) -> bool:
        for pool in self._group.pools.values():
            if pool.problem and self.reason == CANNOT_ALLOCATE:
                self.reason = f"{CANNOT_ALLOCATE}: a resource pool {pool.problem}"
        return self._has_enough_devices() and self._satisfy_requests_from(0)

    def _find_candidates(self, request: Alternative, budget: WorkBudget) -> list[Pick]:
        """Return the devices that a request could get if it were the only one."""
        if request.takes_all and any(pool.problem for pool in self._group.pools.values()):
            return []
        candidates = []
        for device in self._group.devices:
            is_available = self._is_available(request, device)
            if not is_available and not request.takes_all:
                continue
            matches = self._matches(request, device, budget)
            if matches is None and request.takes_all:
                return []
            amounts = capacity_to_consume(request.spec, device.spec) if matches else None
            if amounts is None:
                continue
            if not is_available:
                return []
            is_share = device.is_shareable and not request.is_admin
            candidates.append(Pick(request, device, amounts if is_share else None))
        return candidates

    def _is_available(self, request: Alternative, device: Device) -> bool:
        usage, tolerations = self._usage, request.spec.get("tolerations") or ()
        is_taken = device.id in usage.exclusive or (
            device.id in usage.shares and not device.is_shareable
        )
        return (request.is_admin or not is_taken) and all(
            any(tolerates_device_taint(toleration, taint) for toleration in tolerations)
            for taint in device.taints
            if taint.get("effect") in ("NoSchedule", "NoExecute")
        )

    def _matches(self, request: Alternative, device: Device, budget: WorkBudget) -> bool | None:
        """Return whether all selectors match, or None if one fails."""
        for origin, selector in request.selectors:
            result = selector.evaluate(device, budget)
            if isinstance(result, str):
                self.reason = f"{origin}: {result}"
                return None
            if not result:
                return False
        return True

    def _has_enough_devices(self) -> bool:
        """Rule out nine requests for eight devices, which the search would try in every order."""
        needed = 0
        devices: set[Device] = set()
        for request, *others in self._requests:
            picks = self._candidates[request]
            if not others and not request.is_admin and all(pick.amounts is None for pick in picks):
                needed += request.spec.get("count", 1)
                devices.update(pick.device for pick in picks)
        return needed <= len(devices)

    def _satisfy_requests_from(self, position: int) -> bool:
        if position == len(self._requests):
            return True
        for request in self._requests[position]:
            candidates = self._candidates[request]
            self._count_steps(1 + len(candidates))
            count = len(candidates) if request.takes_all else request.spec["count"]
            if self._counts[request.claim] + count > DEVICES_PER_CLAIM_MAX:
                self.reason = f"a claim can have at most {DEVICES_PER_CLAIM_MAX} devices"
            elif count and self._choose(position, list(filter(self._fits, candidates)), count):
                return True
        return False

    def _choose(self, position: int, candidates: list[Pick], count: int) -> bool:
        """Take `count` of the candidates, and satisfy the later requests."""
        if not count:
            return self._satisfy_requests_from(position + 1)
        for index in range(len(candidates) - count + 1):
            self._count_steps(1)
            if self._fits(pick := candidates[index]):
                self._take(pick)
                rest = candidates[index + 1 :]
                # Without this, too few devices with a common attribute would take exponential time.
                if pick.request.constraints or pick.device.counters:
                    self._count_steps(len(rest))
                    rest = list(filter(self._fits, rest))
                if self._choose(position, rest, count - 1):
                    return True
                self._put_back(pick)
        return False

    def _count_steps(self, count: int) -> None:
        self.steps += count
        if self.steps > _SEARCH_STEPS_MAX:
            raise OutOfSteps

    def _fits(self, pick: Pick) -> bool:
        """Return whether a candidate goes together with the picks so far."""
        request, device, amounts = pick
        takers = self._takers.get(device.id, ())
        if request.is_admin:
            is_free = all(other.request.claim != request.claim for other in takers)
        elif amounts is None:
            is_free = not takers
        else:
            is_free = all(self._has_capacity(device, name, amounts[name]) for name in amounts)
        if not is_free:
            return False
        if self._consumes_counters(pick):
            free = self._free_counters_of(device.id[:2])
            if any(amount > free[name] for name, amount in device.counters.items()):
                return False
        for constraint in request.constraints:
            value = _attribute_of(device, constraint.attribute)
            others = self._attributes.get(constraint.id)
            if value is None or (others and (value in others) == constraint.is_distinct):
                return False
        return True

    def _has_capacity(self, device: Device, name: str, amount: Quantity) -> bool:
        takers = self._takers.get(device.id, ())
        picked = sum(other.amounts[name].nano for other in takers if other.amounts)
        total = parse_quantity(device.spec["capacity"][name]["value"]).nano
        return self._usage.capacity[device.id, name] + picked + amount.nano <= total

    def _consumes_counters(self, pick: Pick) -> bool:
        """Return whether a pick is the first use of a device with counters."""
        device = pick.device
        return (
            bool(device.counters)
            and not pick.request.is_admin
            and not self._usage.is_in_use(device.id)
            and all(other.request.is_admin for other in self._takers.get(device.id, ()))
        )

    def _free_counters_of(self, pool_id: PoolId) -> dict[CounterId, int]:
        if (free := self._free_counters.get(pool_id)) is None:
            pool = self._group.pools[pool_id]
            free = self._free_counters[pool_id] = dict(pool.counters)
            for device in pool.devices:  # Also those of other nodes.
                if self._usage.is_in_use(device.id):
                    for name, amount in device.counters.items():
                        free[name] -= amount
        return free

    def _take(self, pick: Pick) -> None:
        self._count_counters(pick, -1)
        self.picks.append(pick)
        self._counts[pick.request.claim] += 1
        self._takers.setdefault(pick.device.id, []).append(pick)
        for constraint in pick.request.constraints:
            value = _attribute_of(pick.device, constraint.attribute)
            self._attributes.setdefault(constraint.id, []).append(value)

    def _put_back(self, pick: Pick) -> None:
        for constraint in pick.request.constraints:
            self._attributes[constraint.id].pop()
        self._takers[pick.device.id].pop()
        self._counts[pick.request.claim] -= 1
        self.picks.pop()
        self._count_counters(pick, 1)

    def _count_counters(self, pick: Pick, sign: int) -> None:
        if self._consumes_counters(pick):
            free = self._free_counters_of(pick.device.id[:2])
            for name, amount in pick.device.counters.items():
                free[name] += sign * amount


def _attribute_of(device: Device, name: str) -> object:
    """Return an attribute with its type, such as `{"int": 1}`. The driver's domain is optional."""
    attributes = device.spec.get("attributes") or {}
    return attributes.get(name) or attributes.get(name.removeprefix(f"{device.id[0]}/"))
