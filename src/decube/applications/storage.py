"""Translates a service's volumes, bind mounts, secrets and configs.

All its files are in one immutable Secret whose name has their hash. So a change replaces the pods,
old pods keep their files during a rollout, and a rollback finds them again.
"""

from __future__ import annotations

import hmac
import json
from base64 import b64encode
from pathlib import PurePath, PurePosixPath
from typing import TYPE_CHECKING, Final

from decube.applications.files import SIZE_BYTES_MAX, File
from decube.applications.names import (
    SALT_ANNOTATION,
    labels_of,
    new_object,
    object_name,
    without_empty,
)
from decube.applications.options import VolumeOptions

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.applications.files import LocalPath
    from decube.applications.inputs import Inputs
    from decube.applications.project import Findings, Model, Service
    from decube.client.kubernetes.resource import Object

_READABLE, _EXECUTABLE = 0o444, 0o555
_PLACEHOLDERS: Final = frozenset({".gitignore", ".gitkeep", ".keep"})
"""These only keep an empty directory in Git."""
_TOO_LARGE: Final = "is larger than 1 MB or 300 files: copy it into the image, or use a volume"


def hashed_secret(
    name: str, labels: dict[str, str], contents: Mapping[str, bytes], salt: str
) -> Object:
    """Return an immutable Secret whose name ends with the salted hash of its content.

    Pods show the name, so a hash without a salt would let their readers test guesses. Without one,
    the Secret is therefore an ordinary one.
    """
    data = {key: b64encode(content).decode() for key, content in contents.items()}
    if not salt:
        return new_object("Secret", name, labels, data=data)
    digest = hmac.digest(salt.encode(), json.dumps([name, data], sort_keys=True).encode(), "sha256")
    secret = new_object("Secret", f"{name}-{digest.hex()[:10]}", labels, immutable=True, data=data)
    secret["metadata"]["annotations"] = {SALT_ANNOTATION: salt}
    return secret


class Storage:
    """The volumes and mounts of one service's pods, and the objects behind them."""

    def __init__(self, inputs: Inputs, service: Service, findings: Findings) -> None:
        self.volumes: list[Object] = []
        self.mounts: list[Object] = []
        self.mounts_to_fill: list[Object] = []
        """Those that get the image's files while they are empty."""
        self.objects: list[Object] = []
        self.claims: set[str] = set()
        self.origins: set[tuple[str, str]] = set()
        """Each claim with the volume's name in Docker, or the directory, that it stands for."""
        self._project, self._service, self._options = inputs.project, service, inputs.options
        self._local_paths, self._findings = inputs.local_paths, findings
        self._stored_claims = inputs.stored_claims
        self._contents: dict[str, bytes] = {}
        self._add_all()
        self._create_secret(inputs.salt)

    def _add_all(self) -> None:
        model, path = self._service.model, self._service.path
        for index, mount in enumerate(model.get("volumes") or ()):
            self._add_volume(path(f"volumes[{index}]"), mount)
        for entry in model.get("tmpfs") or ():
            target, _, flags = entry.partition(":")
            if flags:
                self._findings.warn(path("tmpfs"), f"the options {flags} have no effect")
            self._add_memory(target, None)
        if model.get("shm_size"):
            self._add_memory("/dev/shm", model["shm_size"])  # noqa: S108 - in the container
        for section, directory in (("secrets", "/run/secrets"), ("configs", "/")):
            for use in model.get(section) or ():
                target = PurePosixPath(directory, use.get("target") or use["source"])
                self._add_definition(section, use, str(target))

    def _create_secret(self, salt: str) -> None:
        if sum(map(len, self._contents.values())) > SIZE_BYTES_MAX:
            self._findings.error(
                self._service.path("volumes"), f"the sum of its files {_TOO_LARGE}"
            )
        if self._contents:
            name = self._service.name
            labels = labels_of(self._project.name, name)
            secret = hashed_secret(f"{name}-files", labels, self._contents, salt)
            self.objects.append(secret)
            for volume in self.volumes:
                if "secret" in volume:
                    volume["secret"].setdefault("secretName", secret["metadata"]["name"])

    def _add_volume(self, key: str, mount: Model) -> None:
        if mount["type"] == "bind":
            self._add_bind(key, mount)
        elif mount["type"] == "tmpfs":
            self._add_memory(mount["target"], (mount.get("tmpfs") or {}).get("size"))
        elif mount["type"] != "volume":
            self._findings.error(key, f"the type {mount['type']} is not supported")
        elif mount.get("source"):
            self._add_named(mount)
        else:
            # The container's own file system has the image's files, as the new volume would.
            self._findings.warn(key, f"{mount['target']} is lost at a restart: name the volume")
            if self._service.model.get("read_only"):
                self.mounts_to_fill.append(self._mount({"emptyDir": {}}, mount["target"]))

    def _add_named(self, mount: Model) -> None:
        source, details = mount["source"], mount.get("volume") or {}
        definition = self._project.definition("volumes", source)
        if definition.get("driver", "local") != "local":
            self._findings.error(f"volumes.{source}.driver", "choose a storage class in x-decube")
        claim = object_name(definition.get("name") or source)
        if not definition.get("external"):
            # Without the project's prefix, unless the file names the volume.
            is_default = definition.get("name") in (None, f"{self._project.model['name']}_{source}")
            claim = object_name(source) if is_default else claim
            self._create_claim(claim, source, definition.get("labels"))
        elif self._stored_claims is not None and claim not in self._stored_claims:
            self._findings.error(f"volumes.{source}.external", f"there is no claim {claim}")
        prefix = "" if definition.get("external") else f"{self._project.model['name']}_"
        self.origins.add((claim, definition.get("name") or prefix + source))
        added = self._mount_claim(claim, mount, subPath=details.get("subpath"))
        if not details.get("nocopy") and not details.get("subpath"):
            self.mounts_to_fill.append(added)

    def _create_claim(self, name: str, source: str, annotations: Model | None = None) -> None:
        options = self._options.volumes.get(source, VolumeOptions())
        spec = {
            "accessModes": ["ReadWriteOnce"],
            "resources": {"requests": {"storage": options.size}},
            "storageClassName": options.storage_class,
        }
        labels = labels_of(self._project.name)
        claim = new_object("PersistentVolumeClaim", name, labels, spec=without_empty(spec))
        claim["metadata"] |= without_empty({"annotations": annotations})
        self.objects.append(claim)

    def _mount_claim(self, claim: str, mount: Model, **fields: object) -> Object:
        self.claims.add(claim)
        source = {"persistentVolumeClaim": {"claimName": claim}}
        return self._mount(source, mount["target"], readOnly=mount.get("read_only"), **fields)

    def _add_bind(self, key: str, mount: Model) -> None:
        source, local = PurePath(mount["source"]), self._local_paths[mount["source"]]
        is_inside = source.is_relative_to(self._project.directory)
        shown = f"./{source.relative_to(self._project.directory)}" if is_inside else str(source)
        context = (self._service.model.get("build") or {}).get("context")
        is_source_code = context is not None and (
            (PurePath(context).is_relative_to(source) and is_inside)
            or (source.is_relative_to(context) and local.state == "too large")
        )
        may_create = (mount.get("bind") or {}).get("create_host_path", True)
        claim = object_name(f"bind-{shown}")
        is_written = self._is_written(mount["source"])
        if is_written and self._has_data(claim, local):
            if local.state != "missing":
                advice = "its files here are not copied, unless all its mounts have :ro"
                self._findings.warn(key, f"{shown} stays the volume {claim}: {advice}")
            self._add_directory_claim(claim, shown, mount)
        elif is_source_code:
            self._findings.warn(key, f"{shown} is not mounted: the image is built from it")
        elif local.state == "of the node":
            self._findings.warn(key, f"{shown} is that of the node, and read-only")
            self._mount({"hostPath": {"path": mount["source"]}}, mount["target"], readOnly=True)
        elif local.state == "unusable":
            self._findings.error(key, f"cannot mount {shown}: {local.reason}")
        elif local.state == "too large":
            self._findings.error(key, f"{shown} {_TOO_LARGE}")
        elif local.files and not (is_written and local.files.keys() <= _PLACEHOLDERS):
            if not mount.get("read_only"):
                self._findings.warn(key, f"{shown} is a read-only copy; add :ro to confirm that")
            self._add_files(local.files, mount["target"])
        elif local.state == "missing" and not (is_written and may_create):
            self._findings.error(key, f"{shown} does not exist")
        else:
            self._findings.warn(
                key, f"{shown} has no files here, so it becomes the empty volume {claim}"
            )
            self._add_directory_claim(claim, shown, mount)

    def _is_written(self, source: str) -> bool:
        """Return whether any service may write to a local path, which its readers then share."""
        mounts = (m for other in self._project.services for m in other.model.get("volumes") or ())
        return any(m.get("source") == source and not m.get("read_only") for m in mounts)

    def _has_data(self, claim: str, local: LocalPath) -> bool:
        """Return whether a directory is a volume already. Local files must not displace that."""
        is_own = (self._stored_claims or {}).get(claim) == self._project.name
        return is_own and local.state != "file"

    def _add_directory_claim(self, claim: str, directory: str, mount: Model) -> None:
        self.origins.add((claim, directory))
        self._create_claim(claim, claim)
        self._mount_claim(claim, mount)

    def _add_definition(self, section: str, use: Model, target: str) -> None:
        definition = self._project.definition(section, use["source"])
        key, mode = f"{section}.{use['source']}", use.get("mode")
        mode = int(mode, 8) if isinstance(mode, str) else mode
        if definition.get("external"):
            name = definition.get("name") or use["source"]
            items = [{"key": name, "path": "file", "mode": mode or _READABLE}]
            source = {"secret": {"secretName": object_name(name), "items": items}}
            self._mount(source, target, subPath="file", readOnly=True)
        elif definition.get("file"):
            local = self._local_paths[definition["file"]]
            if local.files:
                self._add_files(local.files, target, mode)
            else:
                reason = local.reason or f"it is {local.state.replace('directory', 'empty')}"
                self._findings.error(f"{key}.file", f"cannot use {definition['file']}: {reason}")
        elif "content" in definition or not definition.get("environment"):
            self._add_files({"": File(definition.get("content", "").encode())}, target, mode)
        else:
            self._findings.error(f"{key}.environment", f"{definition['environment']} is not set")

    def _add_files(self, files: Mapping[str, File], target: str, mode: int | None = None) -> None:
        items = []
        for path, file in files.items():
            key = f"file-{len(self._contents)}"
            self._contents[key] = file.content
            # Root owns them, so the local permissions could lock the container's user out.
            default_mode = _EXECUTABLE if file.is_executable else _READABLE
            items.append({"key": key, "path": path or "file", "mode": mode or default_mode})
        sub_path = "file" if "" in files else None
        self._mount({"secret": {"items": items}}, target, subPath=sub_path, readOnly=True)

    def _add_memory(self, target: str, size_bytes: str | int | None) -> None:
        limit = {"sizeLimit": str(size_bytes)} if size_bytes else {}
        self._mount({"emptyDir": {"medium": "Memory", **limit}}, target)

    def _mount(self, source: Object, target: str, **fields: object) -> Object:
        # A pod can have a claim only once.
        is_claim = "persistentVolumeClaim" in source
        same = [volume for volume in self.volumes if is_claim and source.items() <= volume.items()]
        name = same[0]["name"] if same else f"volume-{len(self.volumes)}"
        if not same:
            self.volumes.append({"name": name, **source})
        self.mounts.append(without_empty({"name": name, "mountPath": target, **fields}))
        return self.mounts[-1]
