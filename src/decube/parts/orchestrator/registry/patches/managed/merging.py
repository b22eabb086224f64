"""Merges what a client applies into an object, and removes fields."""

from __future__ import annotations

from collections import Counter, deque
from typing import Any

from decube.parts.orchestrator.registry.patches.managed.sets import Fields, is_member
from decube.parts.orchestrator.registry.patches.managed.shapes import ANY, Shape


def merge(live: Any, config: Any, shape: Shape) -> Any:  # noqa: ANN401 - any JSON
    """Return a value with all that a client applies. Nothing is removed."""
    if shape.is_whole or not (live or config):
        return config
    kinds = {type(value) for value in (live, config) if value is not None}
    if kinds == {dict}:
        live, merged = live or {}, dict(live or {})
        for name, item in (config or {}).items():
            child = shape.fields.get(name) or shape.items or ANY
            merged[name] = merge(live[name], item, child) if name in live else item
        return merged
    if kinds == {list} and shape.keys is not None:
        return _merge_lists(live or [], config or [], shape)
    return config


def _merge_lists(live: list[Any], config: list[Any], shape: Shape) -> list[Any]:
    """Merge items with the same keys, in the order of the client.

    Items that only the object has stay after those that are before them there.
    """
    items, merged = shape.items or ANY, []
    steps = [shape.step(item) for item in live]
    # Repeated items are not merged with a new one.
    counts = Counter(steps)
    olds = {step: item for step, item in zip(steps, live, strict=True) if counts[step] == 1}
    wanted = {shape.step(item): item for item in config}
    order = list(wanted)
    positions = {step: position for position, step in enumerate(order)}
    shared = deque(step for step in order if step in counts)
    place = at = 0
    while place < len(live) or at < len(order):
        step = steps[place] if place < len(live) else None
        if step is not None and step not in wanted:
            merged.append(live[place])
            place += 1
            continue
        if at == len(order):
            place += 1
            continue
        name = order[at]
        if step not in (None, name) and shared and shared[0] != step:
            place += 1
            continue
        if step is not None and positions[step] <= at:
            place += 1
        merged.append(merge(olds[name], wanted[name], items) if name in olds else wanted[name])
        at += 1
        if shared and shared[0] == name:
            shared.popleft()
    return merged


def remove(value: Any, fields: Fields, shape: Shape) -> Any:  # noqa: ANN401 - any JSON
    """Return a value without some fields; None if nothing is left."""
    if not isinstance(value, (dict, list)):
        return value
    if not value or shape.is_whole:
        return None
    if isinstance(value, dict):
        children = {name: shape.fields.get(name) or shape.items or ANY for name in value}
        nodes = {name: fields.get(f"f:{name}") for name in value}
        return {
            name: item if (node := nodes[name]) is None else remove(item, node, children[name])
            for name, item in value.items()
            if (node := nodes[name]) is None or not is_member(node)
        } or None
    if shape.keys is None:
        return None
    found = [(item, fields.get(shape.step(item))) for item in value]
    return [
        item if node is None else remove(item, node, shape.items or ANY)
        for item, node in found
        if node is None or not is_member(node)
    ] or None
