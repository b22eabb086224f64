"""Collects the volumes and mounts of a service's pods, and the files that go into them.

All files are in one immutable Secret whose name has their hash. So a change replaces the pods, old
pods keep their files during a rollout, and a rollback finds them again. What a Secret's volume
cannot show, such as an owner, the node copies out of it.
"""

from __future__ import annotations

import posixpath
import stat
from pathlib import PurePosixPath
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.applications.compose.binds import PLACEHOLDERS, is_configuration
from decube.applications.compose.files import File
from decube.applications.names import without_empty
from decube.kube.unnamed_volumes import protocol
from decube.kube.unnamed_volumes.copies import COPIES, Copy, Entry, sub_path_expression

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.applications.compose.files import LocalPath
    from decube.client.kubernetes.resource import Object

_FILES_VOLUME: Final = "project-files"
_DIRECTORY_MODE: Final = 0o755
"""That of the directories in a Secret's volume."""


class Owner(NamedTuple):
    """Whose files are. None stands for the container's user."""

    uid: int | None = None
    gid: int | None = None


ROOT: Final = Owner(0, 0)


class _ReadOnly(NamedTuple):
    local: LocalPath
    target: str
    owner: Owner


class PodVolumes:
    """The volumes of one service. They are whole after `finish`."""

    def __init__(self, service: str) -> None:
        self.volumes: list[Object] = []
        self.mounts: list[Object] = []
        self.annotations: dict[str, str] = {}
        self.contents: dict[str, bytes] = {}
        self._service = service
        self._copies: list[Copy] = []
        self._file_targets: set[str] = set()
        self._read_only: list[tuple[_ReadOnly, Object, Object]] = []

    def add_volume(self, source: Object) -> Object:
        """Return a new volume. A pod can have a claim only once."""
        for volume in self.volumes if "persistentVolumeClaim" in source else ():
            if source.items() <= volume.items():
                return volume
        self.volumes.append({"name": f"volume-{len(self.volumes)}", **source})
        return self.volumes[-1]

    def mount(self, source: Object, target: str, **fields: object) -> Object:
        """Return a new mount."""
        name = self.add_volume(source)["name"]
        self.mounts.append(without_empty({"name": name, "mountPath": target, **fields}))
        if "secret" in source and fields.get("subPath") == "file":
            self._file_targets.add(protocol.normalized(target))
        return self.mounts[-1]

    def mount_read_only(self, local: LocalPath, target: str, owner: Owner | None = None) -> None:
        """Mount files. Those that only their owner may read are by default the container's."""
        # Unlike the top of a Secret's volume, a directory in it has no links such as `..data`.
        sub_path = "file" if local.state == "file" else "files"
        mount = self.mount({"secret": {}}, target, subPath=sub_path, readOnly=True)
        files = _ReadOnly(local, protocol.normalized(target), owner or _reader(local))
        self._read_only.append((files, self.volumes[-1], mount))

    def copy_files(self, mount: Object, path: str, local: LocalPath, name: str) -> None:
        """Mount a path of a claim, which gets the project's file or directory `name`."""
        self._mount_content(mount, path)
        files = {
            file: content
            for file, content in local.files.items()
            if PurePosixPath(file).name not in PLACEHOLDERS
        }
        if "" in files:
            self._file_targets.add(protocol.normalized(mount["mountPath"]))
        if files or local.directories.keys() - {""}:
            owner = _reader(local) if mount.get("readOnly") else Owner()
            self._add_copy(mount, path, self._entries(files, local.directories, name), owner)

    def copy_image(self, mount: Object) -> None:
        """Give a claim's mount the files that the image has at its path."""
        self._mount_content(mount, "")
        path = protocol.normalized(mount["mountPath"])
        self._copies.append(Copy(f"{self._service}:{path}", mount["name"], image_path=path))

    def finish(self) -> None:
        """Give the read-only mounts their files, now that the mounts inside them are known."""
        for files, volume, mount in self._read_only:
            local = self._with_mount_points(files)
            if local is files.local and files.owner == ROOT and _fits_secret_volume(local):
                volume["secret"]["items"] = [
                    {
                        "key": self._store(file.content),
                        "path": f"files/{path}" if path else "file",
                        "mode": file.mode,
                    }
                    for path, file in local.files.items()
                ]
            else:
                del volume["secret"], mount["subPath"]
                volume["emptyDir"] = {"medium": "Memory"}
                self._mount_content(mount, "")
                self._add_copy(
                    mount, "", self._entries(local.files, local.directories), files.owner
                )
        if self._copies:
            self.annotations[COPIES] = protocol.encode(self._copies)
        if any(copy.secret for copy in self._copies):
            # No container mounts it, but it lets the node read the Secret.
            self.volumes.append({"name": _FILES_VOLUME, "secret": {}})

    def _with_mount_points(self, files: _ReadOnly) -> LocalPath:
        """Add those of the mounts inside a read-only one, where the runtime cannot create them."""
        local = files.local
        for target in (protocol.normalized(mount["mountPath"]) for mount in self.mounts):
            if local.state != "directory" or not target.startswith(f"{files.target}/"):
                continue
            path = posixpath.relpath(target, files.target)
            if path in local.files or path in local.directories:
                continue
            parents = dict.fromkeys(map(str, PurePosixPath(path).parents[:-1]), _DIRECTORY_MODE)
            local = local._replace(directories={**parents, **local.directories})
            if target in self._file_targets:
                local = local._replace(files={**local.files, path: File(b"")})
            else:
                local = local._replace(directories={**local.directories, path: _DIRECTORY_MODE})
        return local

    def _mount_content(self, mount: Object, path: str) -> None:
        mount["subPathExpr"] = sub_path_expression(path)
        self.annotations[COPIES] = "[]"

    def _entries(
        self, files: Mapping[str, File], directories: Mapping[str, int], name: str = ""
    ) -> tuple[Entry, ...]:
        entries = [Entry(path, mode) for path, mode in sorted(directories.items())]
        for path, file in files.items():
            key = self._store(file.content)
            entries.append(Entry(path, file.mode, key, is_configuration(path or name)))
        return tuple(entries)

    def _add_copy(self, mount: Object, path: str, entries: tuple[Entry, ...], owner: Owner) -> None:
        secret = _FILES_VOLUME if any(entry.key for entry in entries) else ""
        source = f"{self._service}:{protocol.normalized(mount['mountPath'])}"
        uid, gid = owner
        self._copies.append(Copy(source, mount["name"], path, entries, secret, uid=uid, gid=gid))

    def _store(self, content: bytes) -> str:
        key = f"file-{len(self.contents)}"
        self.contents[key] = content
        return key


def _reader(local: LocalPath) -> Owner:
    """Return an owner with which the container's user can read all files."""
    modes = (*(file.mode for file in local.files.values()), *local.directories.values())
    return ROOT if all(mode & stat.S_IROTH for mode in modes) else Owner()


def _fits_secret_volume(local: LocalPath) -> bool:
    """Return whether each directory has a file below it, and the mode of a Secret's volume."""
    used = {"", *(str(parent) for path in local.files for parent in PurePosixPath(path).parents)}
    return bool(local.files) and all(
        path in used and mode == _DIRECTORY_MODE for path, mode in local.directories.items()
    )
