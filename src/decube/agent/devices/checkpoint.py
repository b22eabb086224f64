"""Keeps which pod has which devices across restarts of the agent and of the machine.

    devices.json              the resources of device plugins, and the DRA drivers, of this node
    pods/UID/devices.json     the devices and claims of a pod

A pod's file is on the disk before a container gets a device, and before a driver prepares a claim.
As part of the pod's directory, it makes the agent find a pod that was deleted while no agent ran.
A file that cannot be read may name any device, so nothing is given out until its pod is gone.
Meanwhile `pods` has those of its claims that the API server still knows.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec
import structlog

from decube.agent.devices.types import NODE_FILE, POD_FILE
from decube.cri.types import Mount
from decube.kit.errors import Internal, Unavailable, system_reason
from decube.kit.files import replace_file_durably, sync_directory

if TYPE_CHECKING:
    from pathlib import Path

_log = structlog.get_logger("decube.agent")


class ContainerAllocation(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The devices of one resource in one container, with the plugin's response to `Allocate`."""

    container: str
    resource: str
    device_ids: tuple[str, ...]
    environment: dict[str, str] = {}
    mounts: tuple[Mount, ...] = ()
    annotations: dict[str, str] = {}
    cdi_names: tuple[str, ...] = ()
    needs_pre_start: bool = False


class PreparedDevice(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A device as a driver has returned it. Without `requests`, it belongs to all of them."""

    driver: str
    pool: str
    name: str
    requests: tuple[str, ...] = ()
    cdi_names: tuple[str, ...] = ()
    share_id: str | None = None


class ClaimRecord(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A ResourceClaim that its drivers may have prepared. `devices` is None until they have."""

    namespace: str
    name: str
    uid: str
    drivers: tuple[str, ...]
    exclusive_devices: frozenset[str] = frozenset()
    """As `DRIVER/POOL/DEVICE`: those that no other claim may have at the same time."""
    results: frozenset[str] = frozenset()
    """Identifies the allocation. A claim keeps its uid when it is released and allocated again."""
    devices: tuple[PreparedDevice, ...] | None = None


class PodDevices(msgspec.Struct, frozen=True, omit_defaults=True):
    """The content of a pod's file. `name` is `NAMESPACE/NAME`."""

    name: str = ""
    allocations: tuple[ContainerAllocation, ...] = ()
    claims: tuple[ClaimRecord, ...] = ()


class KnownPlugins(msgspec.Struct):
    """The content of the node's file: the last capacity of each resource, and the DRA drivers."""

    capacities: dict[str, int] = {}
    drivers: set[str] = set()


class DeviceCheckpoints:
    """The checkpoints of the node and of all pods, in memory and on the disk."""

    def __init__(self, data_directory: Path) -> None:
        self._data = data_directory
        self.pods: dict[str, PodDevices] = {}
        self.unreadable: dict[str, str] = {}
        """Why files cannot be read, by the uid of their pod."""
        for path in data_directory.glob(f"pods/*/{POD_FILE}"):
            try:
                record = msgspec.json.decode(path.read_bytes(), type=PodDevices)
            except (OSError, msgspec.DecodeError) as error:
                self.unreadable[path.parent.name] = f"cannot read {path}: {error}"
            else:
                self.pods[path.parent.name] = record
        self.known = self._read_known_plugins()
        self._written_known = msgspec.json.encode(self.known, order="deterministic")
        for record in self.pods.values():
            for allocation in record.allocations:
                self.known.capacities.setdefault(allocation.resource, 0)

    def has_pod(self, uid: str) -> bool:
        """Return whether a pod has a checkpoint."""
        return uid in self.pods or uid in self.unreadable

    def get(self, uid: str) -> PodDevices:
        """Return the devices of a pod."""
        return self.pods.get(uid, PodDevices())

    def require_readable(self, uid: str) -> None:
        """Raise `Unavailable` if a pod other than this one has an unknown set of devices."""
        for other, reason in self.unreadable.items():
            if other != uid:
                raise Unavailable(f"{reason}; delete the pod with the uid {other}")

    def write(self, uid: str, record: PodDevices) -> None:
        """Replace the checkpoint of a pod. Raises `Internal`."""
        if self.pods.get(uid) == record and uid not in self.unreadable:
            return
        path = self._pod_file(uid)
        try:
            path.parent.mkdir(parents=True, exist_ok=True)
            replace_file_durably(path, msgspec.json.encode(record))
            sync_directory(path.parent.parent)
        except OSError as error:
            raise Internal(f"cannot write {path}: {system_reason(error)}") from error
        self.pods[uid] = record
        self.unreadable.pop(uid, None)

    def remove(self, uid: str) -> None:
        """Remove the checkpoint of a pod. Raises `Internal`."""
        path = self._pod_file(uid)
        try:
            path.unlink(missing_ok=True)
        except OSError as error:
            raise Internal(f"cannot remove {path}: {system_reason(error)}") from error
        self.pods.pop(uid, None)
        self.unreadable.pop(uid, None)

    def write_known_plugins(self) -> None:
        """Write `known`, if it has changed. After a failure, the next call tries again."""
        content = msgspec.json.encode(self.known, order="deterministic")
        if content == self._written_known:
            return
        path = self._data / NODE_FILE
        try:
            if self.known == KnownPlugins():
                path.unlink(missing_ok=True)  # The next agent need not load this code.
            else:
                replace_file_durably(path, content)
        except OSError as error:
            _log.warning("cannot write a checkpoint", path=str(path), error=system_reason(error))
        else:
            self._written_known = content

    def _read_known_plugins(self) -> KnownPlugins:
        path = self._data / NODE_FILE
        try:
            return msgspec.json.decode(path.read_bytes(), type=KnownPlugins)
        except FileNotFoundError:
            pass
        except (OSError, msgspec.DecodeError) as error:
            _log.warning("cannot read a checkpoint", path=str(path), error=str(error))
        return KnownPlugins()

    def _pod_file(self, uid: str) -> Path:
        return self._data / "pods" / uid / POD_FILE
