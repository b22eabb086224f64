"""`decube cluster run`: runs the manager of one machine of an etcd cluster.

It is a small process: neither the store, nor the APIs of DeCube, nor gRPC are imported.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import structlog

from decube.daemon.data_directory import DataDirectory
from decube.daemon.process import ping_watchdog, run_until_signal, watchdog_interval_s
from decube.etcd_clusters.configuration.translation import keys_without_effect, translate
from decube.etcd_clusters.manager import Manager
from decube.kit import logging
from decube.kit.process.installed_package import installed_package
from decube.kit.process.memory import release_large_blocks_on_free
from decube.kit.process.service_manager import notify_systemd
from decube.kit.supervision import run_supervised
from decube.kit.version import product_version
from decube.serving.part import Task

if TYPE_CHECKING:
    from decube.etcd_clusters.configuration.file import ClusterFile
    from decube.etcd_clusters.configuration.translation import ManagerConfig

_log = structlog.get_logger("decube.cluster")


def run_manager(file: ClusterFile, *, log_level: str) -> int:
    """Run a manager until a signal. Raises `DecubeError` if it fails."""
    release_large_blocks_on_free()
    logging.configure(level=log_level, form="auto", output="stderr")
    if keys := keys_without_effect(file):
        _log.warning("keys of the file have no effect: remove them", keys=", ".join(keys))
    translated = translate(file)
    with DataDirectory(translated.options.directory), asyncio.Runner() as runner:
        runner.run(
            run_until_signal(lambda ready, stop: _run_manager_tasks(translated, ready, stop))
        )
    return 0


async def _run_manager_tasks(
    translated: ManagerConfig, ready: asyncio.Event, stop: asyncio.Event
) -> None:
    options, surroundings = translated
    if not surroundings.gossip.keys:
        _log.warning(
            "gossip is plain text: other machines in this network can read and forge it",
            remedy="set gossip.keys to the same secret on all machines",
        )
    manager = await Manager.open(options, surroundings)
    try:
        async with asyncio.TaskGroup() as group:
            tasks = [*manager.tasks(), Task("package", installed_package().watch)]
            if interval_s := watchdog_interval_s():
                tasks.append(Task("watchdog", lambda: ping_watchdog(interval_s)))
            running = [group.create_task(run_supervised(task), name=task.name) for task in tasks]
            _log.info(
                "the manager runs",
                name=options.member.name,
                version=product_version(),
                gossip=surroundings.gossip.advertise,
            )
            notify_systemd("READY=1")
            ready.set()
            await stop.wait()
            for task in running:
                task.cancel()
    finally:
        await manager.close()
