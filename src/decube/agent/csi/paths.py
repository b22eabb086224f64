"""The kubelet's directory layout for CSI, and the records of which pods use which volumes.

    plugins_registry/                                       sockets of drivers
    plugins/kubernetes.io/csi/DRIVER/HASH/globalmount       the staging path of a volume
    pods/UID/volumes/kubernetes.io~csi/NAME/mount           its target path in one pod
    pods/UID/volumes/kubernetes.io~csi/NAME/vol_data.json   the record of that mount

Block volumes are in `plugins/kubernetes.io/csi/volumeDevices`. A `vol_data.json` is written before
its volume is mounted and removed after the unmount, so a restarted agent finds every mount.
"""

from __future__ import annotations

from contextlib import suppress
from hashlib import sha256
from typing import TYPE_CHECKING, Final

import msgspec
import structlog

from decube.kit.files import replace_file

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

_PLUGIN_DIRECTORY: Final = "kubernetes.io~csi"
_RECORD_FILE: Final = "vol_data.json"
_AGENT_NAME: Final = "decube"
_log = structlog.get_logger("decube.agent")


class CsiVolumeData(msgspec.Struct, frozen=True, rename="camel", kw_only=True, omit_defaults=True):
    """The content of `vol_data.json`, the file that describes a CSI volume mounted for a pod.

    `attachment_id` is empty if the volume needs no VolumeAttachment.
    """

    spec_vol_id: str = msgspec.field(name="specVolID")
    volume_handle: str
    driver_name: str
    node_name: str = ""
    attachment_id: str = msgspec.field(name="attachmentID", default="")
    volume_lifecycle_mode: str = "Persistent"
    is_block: bool = False
    is_unpublished: bool = False
    """Whether the volume has certainly never been published for this pod."""
    agent: str = ""
    """Marks DeCube's records: a kubelet on the same host may share the directory."""


_DECODER: Final = msgspec.json.Decoder(CsiVolumeData)


class CsiDirectoryLayout:
    """Locates CSI mount points and `vol_data.json` files below the kubelet's root directory."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.registry = root / "plugins_registry"
        self._plugins = root / "plugins"
        self._devices = self._plugins / "kubernetes.io" / "csi" / "volumeDevices"
        self._pods = root / "pods"

    def create_directories(self) -> None:
        """Create the kubelet directories that CSI drivers expect on the host."""
        for path in (self.registry, self._plugins, self._pods):
            path.mkdir(mode=0o750, parents=True, exist_ok=True)

    def staging_path(self, record: CsiVolumeData) -> Path:
        """Return a volume's staging path, which all pods on the node share."""
        if record.is_block:
            return self._devices / "staging" / record.spec_vol_id
        name = sha256(record.volume_handle.encode()).hexdigest()
        driver_directory = self._plugins / "kubernetes.io" / "csi" / record.driver_name
        return driver_directory / name / "globalmount"

    def target_path(self, uid: str, record: CsiVolumeData) -> Path:
        """Return a volume's target path for one pod."""
        if record.is_block:
            return self._devices / "publish" / record.spec_vol_id / uid
        return self._pod_volume_directory(uid, record) / "mount"

    def _pod_volume_directory(self, uid: str, record: CsiVolumeData) -> Path:
        return self._pods / uid / "volumes" / _PLUGIN_DIRECTORY / record.spec_vol_id

    def write_volume_data_file(self, uid: str, record: CsiVolumeData) -> None:
        """Write the `vol_data.json` file that records that a pod uses a CSI volume."""
        directory = self._pod_volume_directory(uid, record)
        directory.mkdir(mode=0o750, parents=True, exist_ok=True)
        marked = msgspec.structs.replace(record, agent=_AGENT_NAME)
        replace_file(directory / _RECORD_FILE, msgspec.json.encode(marked))

    def read_volume_data_file(self, uid: str, name: str) -> CsiVolumeData | None:
        """Return the `vol_data.json` of a pod's volume, None if it has none."""
        records = (record for _, record in self.read_volume_data_files(uid))
        return next((record for record in records if record.spec_vol_id == name), None)

    def remove_volume_data_file(self, uid: str, record: CsiVolumeData) -> None:
        """Delete the `vol_data.json` of a pod's volume, and the directories that become empty."""
        directory = self._pod_volume_directory(uid, record)
        (directory / _RECORD_FILE).unlink(missing_ok=True)
        with suppress(OSError):  # Stop at the first directory that is not empty.
            for path in (directory, *directory.parents[:3]):
                path.rmdir()

    def read_volume_data_files(self, uid: str = "*") -> Iterator[tuple[str, CsiVolumeData]]:
        """Yield the pod uid and `vol_data.json` of each CSI volume, for one pod or for all."""
        for file in self._pods.glob(f"{uid}/volumes/{_PLUGIN_DIRECTORY}/*/{_RECORD_FILE}"):
            uid = file.parents[3].name
            try:
                record = _DECODER.decode(file.read_bytes())
            except FileNotFoundError:
                continue
            except msgspec.MsgspecError as error:
                _log.warning("the record of a volume is unreadable", pod=uid, reason=str(error))
                continue
            yield uid, record

    def list_volumes_mounted_by_agent(self) -> Iterator[tuple[str, CsiVolumeData]]:
        """Yield the pod uid and `vol_data.json` of each volume mounted by DeCube, not a kubelet."""
        return (
            (uid, record)
            for uid, record in self.read_volume_data_files()
            if record.agent == _AGENT_NAME
        )
