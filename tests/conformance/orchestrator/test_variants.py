"""Generated variants of valid objects are stored or rejected as by a real kube-apiserver.

A variant lacks one field of an example, or has another value there. `test_parity.py` compares
all kinds and whole responses, but only in `make test-slow`.
"""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.examples import Example, read_examples, unusual_variations
from tests.support.orchestrator.kubernetes_api import (
    NAMESPACE,
    OurApi,
    ValidationApiServer,
    comparable,
)
from tests.support.store.backends import embedded

from decube.kit.clock import ManualClock
from decube.kit.ids import SequentialIds
from decube.kube.kinds import built_in_kind
from decube.registry.options import WriteOptions
from decube.registry.service import Registry

if TYPE_CHECKING:
    from tests.support.orchestrator.kubernetes_api import Outcome


EXAMPLES = read_examples("examples/common.yaml")
# Both reject these, with other causes.
OTHER_CAUSES = {
    "DaemonSet": re.compile(r"\.spec( |\.selector)"),
    "RuntimeClass": re.compile(r"\.handler (removed|= '')"),
    "HorizontalPodAutoscaler": re.compile(r"\.spec( |\.m..Replicas )"),
}
# An empty list counts as a missing one here, and gets its default.
NOT_COMPARED = (".spec.behavior.scaleDown.policies = []",)
UID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")


def essence(response: Outcome, *, with_causes: bool) -> object:
    """Return an object, or the fields and reasons of an error. Their texts differ by release."""
    found = comparable(response)
    if isinstance(found, dict):
        if found["kind"] == "StatefulSet":
            # Only newer releases have this default.
            found["spec"]["updateStrategy"].get("rollingUpdate", {}).pop("maxUnavailable", None)
        return json.loads(UID.sub("UID", json.dumps(found)))
    code, reason, errors = found
    return (
        code,
        reason,
        sorted({error[:2] for error in errors}) if code == 422 and with_causes else [],
    )


@pytest.mark.parametrize("example", EXAMPLES, ids=lambda example: example.kind.kind)
async def test_variants_get_the_responses_of_kubernetes(
    validating: ValidationApiServer, example: Example
) -> None:
    kind, differences = example.kind, []
    async with embedded() as store:
        registry = Registry(store, ManualClock(), SequentialIds())
        namespace = {"metadata": {"name": NAMESPACE}}
        await registry.create(built_in_kind("v1", "Namespace"), namespace, WriteOptions())
        ours = OurApi(registry)
        for number, variation in enumerate(unusual_variations(example.content)):
            change, item = str(variation), variation.apply(example.build(f"variant-{number}"))
            with_causes = not (kind.kind in OTHER_CAUSES and OTHER_CAUSES[kind.kind].match(change))
            responses = validating.create(kind, item), await ours.create(kind, item)
            if not responses[0].code:
                validating.require_alive()
                continue  # it closes the connection for a few variants
            expected, found = (essence(response, with_causes=with_causes) for response in responses)
            if found != expected and change not in NOT_COMPARED:
                differences.append(f"{change}\nreal: {expected}\nours: {found}")
    assert not differences, "\n\n".join(differences)
