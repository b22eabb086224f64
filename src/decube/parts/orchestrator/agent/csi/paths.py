"""Where volumes are on this node, and which pods use them. The paths are those of kubelet.

    plugins_registry/                                       sockets of drivers
    plugins/kubernetes.io/csi/DRIVER/HASH/globalmount       a volume, once for all pods
    pods/UID/volumes/kubernetes.io~csi/NAME/mount           a volume in one pod
    pods/UID/volumes/kubernetes.io~csi/NAME/vol_data.json   what is mounted there

Block volumes are in `plugins/kubernetes.io/csi/volumeDevices`. The files `vol_data.json` are there
before a volume is mounted, and until it is unmounted. So the next agent finds all of them.
"""

from __future__ import annotations

from contextlib import suppress
from hashlib import sha256
from typing import TYPE_CHECKING, Final

import msgspec
import structlog

from decube.kit.durable_files import replace_file

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

_OWN: Final = "kubernetes.io~csi"
_RECORD: Final = "vol_data.json"
_AGENT: Final = "decube"
_log = structlog.get_logger("decube.agent")


class Record(msgspec.Struct, frozen=True, rename="camel", kw_only=True, omit_defaults=True):
    """A volume that a pod uses. `spec_vol_id` is the name of the volume's object.

    `attachment_id` is empty if the volume does not have to be attached to the node.
    """

    spec_vol_id: str = msgspec.field(name="specVolID")
    volume_handle: str
    driver_name: str
    node_name: str = ""
    attachment_id: str = msgspec.field(name="attachmentID", default="")
    volume_lifecycle_mode: str = "Persistent"
    is_block: bool = False
    agent: str = ""
    """Who mounted it: another program on this machine can use the same directory."""


_DECODER: Final = msgspec.json.Decoder(Record)


class Places:
    """The paths below kubelet's directory."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.registry = root / "plugins_registry"
        self._plugins = root / "plugins"
        self._devices = self._plugins / "kubernetes.io" / "csi" / "volumeDevices"
        self._pods = root / "pods"

    def create(self) -> None:
        """Create the directories that drivers expect."""
        for place in (self.registry, self._plugins, self._pods):
            place.mkdir(mode=0o750, parents=True, exist_ok=True)

    def staged(self, record: Record) -> Path:
        """Return where a volume is for all pods."""
        if record.is_block:
            return self._devices / "staging" / record.spec_vol_id
        name = sha256(record.volume_handle.encode()).hexdigest()
        own = self._plugins / "kubernetes.io" / "csi" / record.driver_name
        return own / name / "globalmount"

    def published(self, uid: str, record: Record) -> Path:
        """Return where a volume is for one pod."""
        if record.is_block:
            return self._devices / "publish" / record.spec_vol_id / uid
        return self._directory(uid, record) / "mount"

    def _directory(self, uid: str, record: Record) -> Path:
        return self._pods / uid / "volumes" / _OWN / record.spec_vol_id

    def write(self, uid: str, record: Record) -> None:
        """Note that a pod uses a volume."""
        directory = self._directory(uid, record)
        directory.mkdir(mode=0o750, parents=True, exist_ok=True)
        own = msgspec.structs.replace(record, agent=_AGENT)
        replace_file(directory / _RECORD, msgspec.json.encode(own))

    def has(self, uid: str, record: Record) -> bool:
        """Return whether a pod uses a volume."""
        return (self._directory(uid, record) / _RECORD).exists()

    def remove(self, uid: str, record: Record) -> None:
        """Note that a pod does not use a volume any more, and remove its empty directories."""
        directory = self._directory(uid, record)
        (directory / _RECORD).unlink(missing_ok=True)
        with suppress(OSError):  # it ends at the first one that still has something
            for place in (directory, *directory.parents[:3]):
                place.rmdir()

    def records(self, uid: str = "*") -> Iterator[tuple[str, Record]]:
        """Yield the pods that use volumes, and the volumes."""
        for file in self._pods.glob(f"{uid}/volumes/{_OWN}/*/{_RECORD}"):
            uid = file.parents[3].name
            try:
                record = _DECODER.decode(file.read_bytes())
            except FileNotFoundError:
                continue
            except msgspec.MsgspecError as error:
                _log.warning("the record of a volume is unreadable", pod=uid, reason=str(error))
                continue
            yield uid, record

    def own_records(self) -> Iterator[tuple[str, Record]]:
        """Yield those that an agent of DeCube mounted."""
        return ((uid, record) for uid, record in self.records() if record.agent == _AGENT)
