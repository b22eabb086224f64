"""The status of the Node is written only after a change, and changes cause events."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any
from unittest.mock import AsyncMock, Mock

import pytest

from decube.kit.clock import ManualClock
from decube.kit.errors import AlreadyExists, Unavailable
from decube.parts.orchestrator.agent.node_status import NodeStatusUpdater
from decube.parts.orchestrator.agent.node_status_builder import NodeStatusBuilder
from decube.parts.orchestrator.node_state.problems import NodeProblemTracker

if TYPE_CHECKING:
    from pathlib import Path

    from decube.parts.orchestrator.model.api import ContainerImage


class Lab:
    """An updater whose informer has not synced."""

    def __init__(self, directory: Path) -> None:
        self.api, self.runtime, self.events = AsyncMock(), AsyncMock(), Mock()
        self.nodes = Mock(objects={})
        self.images: list[ContainerImage] | None = None
        self.runtime.failed_conditions.return_value = {}
        self.runtime.features_by_handler.side_effect = Unavailable("down")
        addresses, pressure = Mock(addresses=["127.0.0.1"]), Mock(node_conditions=dict)
        self.host = NodeStatusBuilder("one", addresses, "test", directory, 0, pressure)
        self.updater = NodeStatusUpdater(
            Mock(with_timeout=lambda _: self.api),
            self.runtime,
            self.host,
            self.nodes,
            ManualClock(),
            problems=NodeProblemTracker(),
            events=self.events,
            images=lambda: self.images,
        )

    def reasons(self) -> list[str]:
        return [call.args[0] for call in self.events.record_node_event.call_args_list]

    def written(self) -> list[dict[str, Any]]:
        return [call.args[2]["status"] for call in self.api.call.call_args_list]


@pytest.fixture
def lab(tmp_path: Path) -> Lab:
    return Lab(tmp_path)


async def test_each_change_of_the_images_is_one_write(lab: Lab) -> None:
    some: list[ContainerImage] = [{"names": ["a:1"], "sizeBytes": 1}]
    for images in (None, None, some, [*some], some[:0], some[:0]):
        lab.images = images
        await lab.updater._report_status()
    assert [status.get("images", "kept") for status in lab.written()] == ["kept", some, []]


async def test_changes_of_readiness_are_events(lab: Lab) -> None:
    await lab.updater.register()
    for failed in ({}, {"RuntimeReady": "a"}, {"RuntimeReady": "b"}, dict[str, str]()):
        lab.runtime.failed_conditions.return_value = failed
        await lab.updater._report_status()
    lab.nodes.objects["", "one"] = {
        "status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}
    }
    await lab.updater._report_status()
    assert lab.reasons() == ["Starting", "Registered", "NodeNotReady", "NodeReady", "NodeReady"]


async def test_only_a_new_boot_id_is_a_reboot(lab: Lab) -> None:
    lab.api.create.side_effect = AlreadyExists("one")
    for boot_id in ("", lab.host._read_system_info()["bootID"], "earlier"):
        assert "Rebooted" not in lab.reasons()
        lab.api.get.return_value = {"metadata": {}, "status": {"nodeInfo": {"bootID": boot_id}}}
        await lab.updater.register()
    assert lab.reasons() == ["Starting", "Rebooted"]
