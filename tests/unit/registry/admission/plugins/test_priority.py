"""Only one PriorityClass is the global default."""

from __future__ import annotations

import pytest
from tests.support.orchestrator.registries import registry_with_admission

from decube.kube.errors import StatusError
from decube.kube.kinds import PRIORITY_CLASSES
from decube.registry.options import WriteOptions


async def test_a_second_global_default_is_rejected() -> None:
    """An update could make one."""
    default, options = {"globalDefault": True}, WriteOptions()
    first, second = ({"metadata": {"name": name}, "value": 1} for name in "ab")
    async with registry_with_admission() as registry:
        await registry.create(PRIORITY_CLASSES, first | default, options)
        with pytest.raises(StatusError, match="a is already marked as default"):
            await registry.create(PRIORITY_CLASSES, second | default, options)
        await registry.create(PRIORITY_CLASSES, second, options)
        with pytest.raises(StatusError, match="a is already marked as default"):
            await registry.update(PRIORITY_CLASSES, ("", "b"), lambda old: old | default, options)
        await registry.update(
            PRIORITY_CLASSES, ("", "a"), lambda old: old | {"description": "new"}, options
        )
