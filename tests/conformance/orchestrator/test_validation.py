"""Core objects get the defaults, and the errors, of a real kube-apiserver."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import pytest
import yaml
from tests.support.orchestrator.kubernetes_api import (
    NAMESPACE,
    OurApi,
    ValidationApiServer,
    differences,
)
from tests.support.store.backends import embedded

from decube.kit.clock import ManualClock
from decube.kit.ids import SequentialIds
from decube.kube.kinds import built_in_kind
from decube.registry.options import WriteOptions
from decube.registry.service import Registry

if TYPE_CHECKING:
    from decube.kube.metadata import Object

FILES = sorted((Path(__file__).parent / "core").glob("*.yaml"))


@pytest.mark.parametrize(
    "cases",
    [pytest.param(list(yaml.safe_load_all(file.read_text())), id=file.stem) for file in FILES],
)
async def test_objects_are_stored_and_rejected_like_in_kubernetes(
    validating: ValidationApiServer, cases: list[Object]
) -> None:
    async with embedded() as store:
        registry = Registry(store, ManualClock(), SequentialIds())
        namespace = {"metadata": {"name": NAMESPACE}}
        await registry.create(built_in_kind("v1", "Namespace"), namespace, WriteOptions())
        ours = OurApi(registry)
        found = [pair for case in cases for pair in await differences(validating, ours, case)]
    assert not found, "\n\n".join(f"real: {expected}\nours: {actual}" for expected, actual in found)
