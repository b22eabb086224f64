"""Consumable capacity: how much of a device a request takes, by the device's `requestPolicy`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kube.quantities import Quantity, parse_quantity

if TYPE_CHECKING:
    from decube.kube.metadata import Object


def capacity_to_consume(request: Object, device: Object) -> dict[str, Quantity] | None:
    """Return the amount of each capacity, or None if even the unused device could not provide it.

    A capacity that the request does not name is consumed by its default, or else completely.
    """
    requested = request.get("capacity", {}).get("requests") or {}
    capacities = device.get("capacity") or {}
    if requested.keys() - capacities.keys():
        return None
    amounts = {}
    for name, capacity in capacities.items():
        policy = capacity.get("requestPolicy") or {}
        amount: Quantity | None = parse_quantity(policy.get("default", capacity["value"]))
        if name in requested:
            amount = _round_up(parse_quantity(requested[name]), policy)
        if amount is None or not 0 <= amount.nano <= parse_quantity(capacity["value"]).nano:
            return None
        amounts[name] = amount
    return amounts


def _round_up(amount: Quantity, policy: Object) -> Quantity | None:
    """Return the smallest amount that a policy allows and that is large enough, if there is one."""
    if values := policy.get("validValues"):
        allowed = (value for value in map(parse_quantity, values) if value.nano >= amount.nano)
        return min(allowed, default=None)
    limits = {name: parse_quantity(text) for name, text in policy.get("validRange", {}).items()}
    if (smallest := limits.get("min")) is None:
        return amount
    if amount.nano < smallest.nano:
        return smallest
    if (step := limits.get("step")) is not None and step.nano > 0:
        amount = Quantity(amount.nano + (smallest.nano - amount.nano) % step.nano, step.family)
    return None if amount.nano > limits.get("max", amount).nano else amount
