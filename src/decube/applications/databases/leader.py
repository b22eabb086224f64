"""The leader's task that runs a controller for each replicated database."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from decube.kube.databases.replicated import DATABASE_LABEL
from decube.kube.kinds import DEPLOYMENTS, PERSISTENT_VOLUME_CLAIMS
from decube.kube.metadata import labels_of, namespace_of
lazy from decube.applications.databases.controller import DatabaseController

if TYPE_CHECKING:
    from decube.applications.needs import ApplicationsNeeds
    from decube.kit.clock import Clock


async def run_databases(needs: ApplicationsNeeds, clock: Clock) -> None:
    """Run until cancelled. Without databases, it only watches two caches."""
    await needs.wait_until_ready()
    running, changed = set[tuple[str, str]](), set[tuple[str, str]]()

    async def run(key: tuple[str, str]) -> None:
        while key in changed:
            changed.remove(key)
            await DatabaseController(needs, clock, *key).run()
        running.remove(key)

    async with asyncio.TaskGroup() as tasks:

        def notify(namespace: str, name: str) -> None:
            changed.add(key := (namespace, name))
            if key not in running:
                running.add(key)
                tasks.create_task(run(key), name=f"database {namespace}/{name}")

        for kind in (DEPLOYMENTS, PERSISTENT_VOLUME_CLAIMS):
            watch = needs.listers.watch_label(kind, DATABASE_LABEL, notify)
            tasks.create_task(watch, name=f"databases-{kind.resource}")
        # A Cluster can be the last object of its namespace, and wait for its finalizer.
        if clusters := needs.listers.find_kind("postgresql.cnpg.io/v1", "Cluster"):
            labels = frozenset((DATABASE_LABEL,))
            for cluster in await needs.listers.list_with_labels(clusters, "", labels):
                notify(namespace_of(cluster), labels_of(cluster)[DATABASE_LABEL])
