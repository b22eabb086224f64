"""Waits for new CustomResourceDefinitions."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from tests.support.waiting import wait_until

from decube.kube.conditions import is_condition_true

if TYPE_CHECKING:
    from collections.abc import Callable


def wait_until_established(kubectl: Callable[..., str], *names: str) -> None:
    """Wait for these CRDs, or for all.

    `kubectl wait` fails at once on a new one, whose `conditions` are still null.
    """

    def holds() -> bool:
        found = json.loads(kubectl("get", "crds", *names, "-o", "json"))
        statuses = [crd["status"] for crd in found.get("items", [found])]
        return bool(statuses) and all(
            is_condition_true(status.get("conditions"), "Established") for status in statuses
        )

    wait_until(holds, "the CRDs are established")
