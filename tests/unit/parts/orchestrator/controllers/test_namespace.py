"""What the conditions of a terminating namespace say."""

from __future__ import annotations

from functools import partial

from tests.support.orchestrator.controllers import NAMESPACES, cluster

from decube.parts.orchestrator.model.kinds import CONFIG_MAPS
from decube.parts.orchestrator.model.metadata import without_finalizer
from decube.parts.orchestrator.registry.options import DeleteOptions, WriteOptions


async def test_an_emptied_namespace_with_its_own_finalizer_reports_no_content() -> None:
    """Its conditions still blamed objects that were gone."""
    metadata = {"name": "held", "finalizers": ["example.com/hold"]}
    async with cluster() as it:
        await it.create(NAMESPACES, {"metadata": {**metadata, "namespace": ""}})
        await it.create(CONFIG_MAPS, {"metadata": {**metadata, "namespace": "held"}})
        await it.registry.delete(NAMESPACES, "", "held", DeleteOptions())

        def statuses() -> set[str]:
            conditions = (found["status"].get("conditions", ()) for found in it.all(NAMESPACES))
            return {condition["status"] for listed in conditions for condition in listed}

        await it.until(lambda: "True" in statuses(), "the ConfigMap is reported")
        await it.registry.update(
            CONFIG_MAPS,
            ("held", "held"),
            partial(without_finalizer, finalizer="example.com/hold"),
            WriteOptions(),
        )
        await it.until(lambda: statuses() == {"False"}, "no content is reported")
