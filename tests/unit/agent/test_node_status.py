"""The status of the Node is written only after a change, and changes cause events."""

from __future__ import annotations

import platform
from typing import TYPE_CHECKING, Any
from unittest.mock import AsyncMock, Mock, patch

import pytest

from decube.agent.node_state.problems import NodeProblemTracker
from decube.agent.node_status import NodeStatusUpdater
from decube.agent.node_status_builder import NodeStatusBuilder
from decube.kit.clock import ManualClock
from decube.kit.errors import AlreadyExists, Denied, Unavailable

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from decube.kube.api import ContainerImage


class Lab:
    """An updater whose informer has not synced."""

    def __init__(self, directory: Path) -> None:
        self.api, self.runtime, self.events = AsyncMock(), AsyncMock(), Mock()
        self.nodes, self.renew_lease = Mock(objects={}), AsyncMock()
        self.images: list[ContainerImage] | None = None
        self.runtime.failed_conditions.return_value = {}
        self.runtime.features_by_handler.side_effect = Unavailable("down")
        addresses = Mock(addresses=["127.0.0.1"], own_addresses=[], public_addresses=[])
        pressure = Mock(node_conditions=dict)
        self.host = NodeStatusBuilder("one", addresses, "test", directory, 0, pressure)
        self.addresses = self.host.status([], ManualClock().now())["addresses"]
        self.api.call.return_value = {"metadata": {}, "status": {"addresses": self.addresses}}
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

    async def heartbeat_with_labels(self, labels: dict[str, str]) -> None:
        """Register, show a Node with these labels to the updater, and run its next heartbeat."""
        await self.updater.register()
        node = {"metadata": {"name": "one", "uid": "u", "labels": labels}}
        self.nodes.objects["", "one"] = self.api.get.return_value = node
        self.api.create.side_effect = AlreadyExists("the node exists")

        async def one_change() -> AsyncIterator[None]:
            yield

        self.nodes.changes = one_change
        await self.updater._watch_own_node()
        with (
            patch.object(self.updater, "_renew_lease", self.renew_lease),
            patch.object(self.updater, "_wait_for_next_status_update", side_effect=EOFError),
            pytest.raises(EOFError),
        ):
            await self.updater._heartbeat_loop(Mock())


@pytest.fixture
def lab(tmp_path: Path) -> Lab:
    return Lab(tmp_path)


async def test_each_change_of_the_images_is_one_write(lab: Lab) -> None:
    some: list[ContainerImage] = [{"names": ["a:1"], "sizeBytes": 1}]
    for images in (None, None, some, [*some], some[:0], some[:0]):
        lab.images = images
        await lab.updater._sync_node_status()
    assert [status.get("images", "kept") for status in lab.written()] == ["kept", some, []]


async def test_addresses_are_not_replaced_from_the_cache(lab: Lab) -> None:
    """An `ExternalIP` that the informer had not seen yet was lost."""
    old = {"type": "InternalIP", "address": "192.0.2.1"}
    external = {"type": "ExternalIP", "address": "203.0.113.7"}
    lab.nodes.objects["", "one"] = {"metadata": {}, "status": {"addresses": [old]}}
    version = {"resourceVersion": "7"}
    lab.api.call.return_value = {"metadata": version, "status": {"addresses": [old, external]}}
    await lab.updater._sync_node_status()
    assert "addresses" not in lab.written()[0]
    expected = {"metadata": version, "status": {"addresses": [*lab.addresses, external]}}
    assert lab.api.patch.call_args.args[3] == expected


async def test_changes_of_readiness_are_events(lab: Lab) -> None:
    await lab.updater.register()
    for failed in ({}, {"RuntimeReady": "a"}, {"RuntimeReady": "b"}, dict[str, str]()):
        lab.runtime.failed_conditions.return_value = failed
        await lab.updater._sync_node_status()
    lab.nodes.objects["", "one"] = {
        "metadata": {},
        "status": {"conditions": [{"type": "Ready", "status": "Unknown"}]},
    }
    await lab.updater._sync_node_status()
    assert lab.reasons() == ["Starting", "Registered", "NodeNotReady", "NodeReady", "NodeReady"]


async def test_only_a_new_boot_id_is_a_reboot(lab: Lab) -> None:
    lab.api.create.side_effect = AlreadyExists("one")
    for boot_id in ("", lab.host._read_system_info()["bootID"], "earlier"):
        assert "Rebooted" not in lab.reasons()
        lab.api.get.return_value = {"metadata": {}, "status": {"nodeInfo": {"bootID": boot_id}}}
        await lab.updater.register()
    assert lab.reasons() == ["Starting", "Rebooted"]


@pytest.mark.parametrize(("version", "kept"), [("v1+decube", "2"), ("v1+decube.0.1.0", None)])
async def test_only_an_upgrade_copies_an_allocatable_resource_to_the_capacity(
    lab: Lab, version: str, kept: str | None
) -> None:
    lab.api.create.side_effect = AlreadyExists("one")
    status = {"nodeInfo": {"kubeletVersion": version}, "allocatable": {"example.com/a": "2"}}
    lab.api.get.return_value = {"metadata": {}, "status": status}
    await lab.updater.register()
    (written,) = lab.written()
    assert (
        written["capacity"].get("example.com/a") == written["allocatable"]["example.com/a"] == kept
    )


async def test_a_reboot_is_recorded_even_if_the_response_to_the_status_is_lost(lab: Lab) -> None:
    """The next attempt found the new boot id, so there was no event."""
    lab.api.create.side_effect = AlreadyExists("one")
    lab.api.get.return_value = {"metadata": {}, "status": {"nodeInfo": {"bootID": "earlier"}}}
    lab.api.call.side_effect = Unavailable("the connection was lost")
    with pytest.raises(Unavailable):
        await lab.updater.register()
    assert lab.reasons() == ["Starting", "Rebooted"]


async def test_an_os_release_that_is_not_utf8_does_not_prevent_the_registration(
    lab: Lab, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The agent exited with `UnicodeDecodeError`."""
    (tmp_path / "os-release").write_text('# (c) Société\nPRETTY_NAME="OS"\n', "latin-1")
    monkeypatch.setattr(platform, "_os_release_candidates", [tmp_path / "os-release"])
    monkeypatch.setattr(platform, "_os_release_cache", None)
    await lab.updater.register()
    assert lab.api.create.call_args.args[2]["status"]["nodeInfo"]["osImage"] == "Linux"


@pytest.mark.parametrize(
    ("label", "is_restored"), [("os", True), ("arch", True), ("hostname", False)]
)
async def test_the_os_and_arch_labels_are_restored(
    lab: Lab, label: str, *, is_restored: bool
) -> None:
    """A Node that had lost them, or was replaced without them, had none until a restart."""
    labels = lab.host.labels()
    del labels[f"kubernetes.io/{label}"]
    await lab.heartbeat_with_labels(labels)
    patched = [call.args[3]["metadata"]["labels"] for call in lab.api.patch.call_args_list]
    assert any(f"kubernetes.io/{label}" in names for names in patched) is is_restored


async def test_a_denied_label_does_not_stop_the_heartbeats(lab: Lab) -> None:
    """The agent tried to register instead of renewing its Lease, so its pods were evicted."""
    lab.api.patch.side_effect = Denied("a policy forbids that nodes change their labels")
    await lab.heartbeat_with_labels({})
    assert lab.api.patch.called
    assert lab.renew_lease.called


async def test_changes_of_pressure_are_events(lab: Lab) -> None:
    """Nothing showed that a node had been short of memory or disk space."""
    pressures = [(), ("DiskPressure",), ("DiskPressure", "MemoryPressure"), ()]
    with patch.object(lab.host.pressure, "node_conditions", side_effect=pressures):
        for _ in pressures:
            await lab.updater._sync_node_status()
    assert lab.reasons() == [
        "NodeHasDiskPressure",
        "NodeHasInsufficientMemory",
        "NodeHasSufficientMemory",
        "NodeHasNoDiskPressure",
    ]


async def test_a_new_agent_records_the_end_of_an_earlier_pressure(lab: Lab) -> None:
    lab.api.create.side_effect = AlreadyExists("one")
    conditions = [{"type": "DiskPressure", "status": "True"}]
    lab.api.get.return_value = {"metadata": {}, "status": {"conditions": conditions}}
    await lab.updater.register()
    assert lab.reasons() == ["Starting", "NodeHasNoDiskPressure"]


@pytest.mark.parametrize(("disk_gib", "allocatable_gib"), [(50, 45), (1000, 990)])
def test_pods_cannot_request_the_disk_space_that_evictions_keep_free(
    lab: Lab, disk_gib: int, allocatable_gib: int
) -> None:
    """Pods that were all within their requests were evicted."""
    with patch(
        "os.statvfs", return_value=Mock(f_frsize=2**30, f_blocks=disk_gib, f_bavail=0, f_files=0)
    ):
        assert lab.host.allocatable()["ephemeral-storage"] == f"{allocatable_gib * 2**20}Ki"
