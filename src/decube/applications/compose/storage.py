"""Translates a service's volumes, bind mounts, devices, secrets and configs."""

from __future__ import annotations

from pathlib import PurePath, PurePosixPath
from typing import TYPE_CHECKING, Final

from decube.applications.compose import binds
from decube.applications.compose.files import SIZE_BYTES_MAX, File, LocalPath
from decube.applications.compose.labels import labels_as_annotations
from decube.applications.compose.mounts import (
    device_type,
    has_subpath,
    is_database,
    mounts_of_service,
    parse_tmpfs_size,
)
from decube.applications.compose.pod_volumes import ROOT, Owner, PodVolumes
from decube.applications.compose.replication import replicate_together
from decube.applications.compose.values import hashed_secret
from decube.applications.names import (
    labels_of,
    object_name,
    without_empty,
)
from decube.applications.unnamed_volumes import VolumeOptions, claim_name, new_claim
from decube.kube.replicated_volumes import REPLICATED
from decube.kube.unnamed_volumes import protocol
from decube.kube.volume_kinds import KIND, VolumeKind

if TYPE_CHECKING:
    from decube.applications.compose.inputs import Inputs
    from decube.applications.compose.project import Findings, Model, Service
    from decube.client.kubernetes.resource import Object

_READABLE, _EXECUTABLE = 0o444, 0o555
_TIME_ZONE_FILES: Final = ("/etc/localtime", "/etc/timezone")
"""No service means to change these, so they need no volume."""
_SHARED_MEMORY: Final = "/dev/shm"  # noqa: S108 - in the container
_TMPFS_DEFAULTS: Final = ("", "rw", "exec", "mode=1777")
_BUILD_OUTPUTS: Final = frozenset(
    {"node_modules", "vendor", "venv", ".venv", "target", "build", "dist", "bin", "obj", ".next"}
)
"""Below a mount of the source code, a volume there only uncovers what the image has built."""
_TOO_LARGE: Final = "is larger than 1 MB or 300 files: copy it into the image, or use a volume"


class Storage:
    """The volumes and mounts of one service's pods, and the objects behind them."""

    def __init__(self, inputs: Inputs, service: Service, findings: Findings) -> None:
        self._pod = PodVolumes(service.name)
        self.volumes, self.mounts = self._pod.volumes, self._pod.mounts
        self.annotations = self._pod.annotations
        self.mounts_to_fill: list[Object] = []
        """Those that the image's own shell fills with its files while they are empty."""
        self.paths_to_fill: list[str] = []
        """Those that the node fills."""
        self.image_volumes = inputs.image_volumes.get(service.name)
        self.objects: list[Object] = []
        self.claims: set[str] = set()
        self.volumes_without_data: list[str] = []
        """Devices, sockets and the like, which no backup misses."""
        self.claims_by_source: dict[str, str] = {}
        self.origins: set[tuple[str, str]] = set()
        """Each claim with the volume's name in Docker, or the directory, that it stands for."""
        self._project, self._service, self._options = inputs.project, service, inputs.options
        self._local_paths, self._findings = inputs.local_paths, findings
        self._stored_claims = inputs.stored_claims
        self._inputs, self._stated = inputs, mounts_of_service(inputs.project, service)
        self._writes_data = self._has_unnamed_claim = False
        self._is_database = is_database(service.model.get("image") or "", self._stated)
        self._source_code_paths: list[str] = []
        self._add_all()
        stated = set(self.claims)
        self._add_all_unnamed()
        replicate_together(service, self.objects, self.claims - stated, findings)
        self._pod.finish()
        self._create_secret(inputs.salt)
        if self._starts_first and self._is_database and self.runs_alone:
            text = "has no effect: two pods of a database would damage its files"
            findings.warn(service.path("deploy.update_config.order"), text)

    @property
    def runs_alone(self) -> bool:
        """Whether the service must never have two pods, because it has not asked for that."""
        may_overlap = (self._starts_first and not self._is_database) or self._service.replicas > 1
        return self._has_unnamed_claim or (self._writes_data and not may_overlap)

    @property
    def _starts_first(self) -> bool:
        return (self._service.deploy.get("update_config") or {}).get("order") == "start-first"

    def _add_all(self) -> None:
        model, path = self._service.model, self._service.path
        for index, mount in enumerate(self._stated):
            self._add_volume(mount.get("driver_key") or path(f"volumes[{index}]"), mount)
        self._add_devices()
        for entry in model.get("tmpfs") or ():
            self._add_tmpfs(entry)
        targets = {protocol.normalized(mount["mountPath"]) for mount in self.mounts}
        if model.get("shm_size") and _SHARED_MEMORY not in targets:
            self._add_memory(_SHARED_MEMORY, model["shm_size"])
        for section, directory in (("secrets", "/run/secrets"), ("configs", "/")):
            for use in model.get(section) or ():
                target = PurePosixPath(directory, use.get("target") or use["source"])
                self._add_definition(section, use, str(target))

    def _create_secret(self, salt: str) -> None:
        if sum(map(len, self._pod.contents.values())) > SIZE_BYTES_MAX:
            self._findings.error(
                self._service.path("volumes"), f"the sum of its files {_TOO_LARGE}"
            )
        if self._pod.contents:
            name = self._service.name
            labels = labels_of(self._project.name, name)
            secret = hashed_secret(f"{name}-files", labels, self._pod.contents, salt)
            self.objects.append(secret)
            for volume in self.volumes:
                if "secret" in volume:
                    volume["secret"].setdefault("secretName", secret["metadata"]["name"])

    def _add_volume(self, key: str, mount: Model) -> None:
        if mount["type"] == "bind":
            self._add_bind(key, mount)
        elif mount["type"] == "tmpfs":
            self._add_memory(mount["target"], (mount.get("tmpfs") or {}).get("size"))
        elif mount["type"] == "nfs":
            self._writes_data |= not mount["read_only"]
            self._pod.mount(
                {"nfs": mount["nfs"]}, mount["target"], readOnly=mount["read_only"] or None
            )
        elif mount["type"] == "error":
            self._findings.error(key, mount["reason"])
        elif mount["type"] != "volume":
            self._findings.error(key, f"the type {mount['type']} is not supported")
        elif mount.get("source"):
            self._add_named(mount)

    def _add_all_unnamed(self) -> None:
        """Add the file's volumes without a name, and the image's at which nothing is mounted."""
        stated = self._stated
        for index, mount in enumerate(stated):
            if mount["type"] == "volume" and not mount.get("source"):
                self._add_unnamed(self._service.path(f"volumes[{index}]"), mount)
        targets = [*(m["target"] for m in stated), *(m["mountPath"] for m in self.mounts)]
        covered = set(map(protocol.normalized, targets))
        for path in self.image_volumes.paths if self.image_volumes else ():
            if path not in covered and not protocol.is_temporary(path):
                self._add_unnamed(self._service.path("image"), {"target": path})

    def _add_unnamed(self, key: str, mount: Model) -> None:
        service, path = self._service, protocol.normalized(mount["target"])
        claim = claim_name(labels_of(self._project.name, service.name), path)
        scratch = f"the annotation `{protocol.EXCLUDE_VOLUMES}: {path}`"
        is_built = PurePosixPath(path).name in _BUILD_OUTPUTS and any(
            PurePosixPath(path).is_relative_to(top) for top in self._source_code_paths
        )
        if is_built or protocol.is_temporary(path):
            if is_built:
                self._findings.warn(key, f"{path} is no volume: it has what each new image has")
            if service.model.get("read_only"):
                # A node would report a write to what it has filled, and so block each update.
                self.mounts_to_fill.append(self._pod.mount({"emptyDir": {}}, path))
            return
        if path in protocol.scratch_paths(service.annotations):
            self._pod.mount({"emptyDir": {}}, path)
        elif reason := self._reason_for_no_claim(claim, path):
            text = f"each pod has its own {path}, which ends with it, because {reason}"
            self._findings.warn(key, f"{text}; confirm that with {scratch}")
            self._pod.mount({"emptyDir": {}}, path)
        else:
            if not self.runs_alone and claim not in (self._stored_claims or {}):
                text = f"{path} becomes the volume {claim}, so each update stops the service first"
                self._findings.warn(key, f"{text}; if its files are dispensable, add {scratch}")
            self._add_directory_claim(claim, f"{service.key}:{path}", mount)
            self._has_unnamed_claim = True
        if not (mount.get("volume") or {}).get("nocopy"):
            self.paths_to_fill.append(path)

    def _reason_for_no_claim(self, claim: str, path: str) -> str:
        """Return why pods of the service run side by side, which must not share their files."""
        service = self._service
        if service.replicas > 1 or service.deploy.get("mode") == "global":
            return "the service has several replicas"
        is_written = self.image_volumes is not None and path in self.image_volumes.written
        has_data = is_written or claim in (self._stored_claims or {})
        if self._starts_first and not has_data and not self.claims:
            return "the service is updated with start-first, and has not written there"
        return ""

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
        elif self._options.volumes.get(source, VolumeOptions()).replicated:
            text = f"the file does not own {claim}: annotate that claim with {REPLICATED}=true"
            self._findings.error(f"volumes.{source}.x-decube.replicated", text)
        prefix = "" if definition.get("external") else f"{self._project.model['name']}_"
        self.origins.add((claim, definition.get("name") or prefix + source))
        self.claims_by_source[source] = claim
        added = self._mount_claim(claim, mount, subPath=details.get("subpath"))
        if details.get("nocopy") or details.get("subpath"):
            return
        self._fill(added)
        if claim not in (self._stored_claims or {}) and has_subpath(self._stated, source):
            text = f"with a `subpath` of {source}, it would not get the image's files"
            self._findings.error(self._service.path("volumes"), f"{text}: add `nocopy`")

    def _fill(self, mount: Object) -> None:
        """Prefer the node, which needs no shell. One that has read the image's `VOLUME`s can."""
        if self.image_volumes is None:
            self.mounts_to_fill.append(mount)
        else:
            self.paths_to_fill.append(protocol.normalized(mount["mountPath"]))

    def _create_claim(self, name: str, source: str, annotations: Model | None = None) -> None:
        options = self._options.volumes.get(source, VolumeOptions())
        claim = new_claim(self._project.name, name, options)
        kept = labels_as_annotations(annotations, self._project.keys_of(f"volumes.{source}"))
        if options.size:
            kept = {**kept, KIND: str(VolumeKind.SIZED)}
        kept |= {REPLICATED: "true"} if options.replicated else {}
        claim["metadata"] |= without_empty({"annotations": kept})
        self.objects.append(claim)

    def _mount_claim(self, claim: str, mount: Model, **fields: object) -> Object:
        self.claims.add(claim)
        self._writes_data |= not (mount.get("read_only") or mount.get("is_configuration"))
        source = {"persistentVolumeClaim": {"claimName": claim}}
        return self._pod.mount(source, mount["target"], readOnly=mount.get("read_only"), **fields)

    def _add_directory_claim(self, claim: str, directory: str, mount: Model) -> Object:
        self.origins.add((claim, directory))
        self._create_claim(claim, claim)
        return self._mount_claim(claim, mount)

    def _add_bind(self, key: str, mount: Model) -> None:
        source, local = PurePath(mount["source"]), self._local_paths[mount["source"]]
        shown = binds.shown_path(self._project, source)
        local = self._with_usable_modes(source, local, mount)
        self._check_sharing(key, source, local, mount)
        if local.state != "file" and (plain := binds.stored_plain_claim(self._inputs, source)):
            if local.state != "missing":
                advice = "its files here are not copied, unless all its mounts have :ro"
                self._findings.warn(key, f"{shown} stays the volume {plain.name}: {advice}")
            self._add_empty_claim(plain, mount)
        elif self._comes_from_the_image(source, local):
            self._add_source_code(key, source, local, mount)
        elif code := binds.find_claim_of_code(self._inputs, self._service, source, local):
            self._findings.warn(key, f"{shown} is in the volume {code.name} of another mount")
            added = self._add_directory_claim(code.name, code.origin, mount)
            self._pod.copy_files(added, code.path, local, source.name)
        elif self._is_of_the_node(source, local, mount):
            self._add_host_path(key, source, local, mount)
        elif local.state == "too large":
            advice = "if it has data, move that away, deploy, and copy it into the service"
            self._findings.error(key, f"{shown} {_TOO_LARGE}; {advice}")
        elif mount["source"] not in _TIME_ZONE_FILES and (
            claim := binds.find_claim(self._inputs, source, local)
        ):
            self._add_written(key, claim, local, mount)
        elif local.state == "unusable":
            self._findings.error(key, f"cannot mount {shown}: {local.reason}")
        elif local.state == "missing":
            self._findings.error(key, f"{shown} does not exist")
        else:
            self._pod.mount_read_only(local, mount["target"])

    def _check_sharing(self, key: str, source: PurePath, local: LocalPath, mount: Model) -> None:
        """Reject a path outside the project that is inside another service's, but not here."""
        if local.state != "missing" or binds.stored_plain_claim(self._inputs, source):
            return
        if _may_create(mount) and (outer := binds.find_outer_mount(self._inputs, source)):
            text = f"{source} would be apart from {outer}, which another service mounts"
            advice = "use one named volume with `subpath`, or move both into the project"
            self._findings.error(key, f"{text}: {advice}")

    def _with_usable_modes(self, source: PurePath, local: LocalPath, mount: Model) -> LocalPath:
        """Without `user`, an entrypoint may switch to any user. Data keeps its modes."""
        is_written = binds.find_claim(self._inputs, source, local) is not None
        is_data = is_written and not binds.has_only_configuration(local, source)
        if is_data or self._service.model.get("user"):
            return local
        return binds.readable_by_all(local, mount["target"])

    def _add_written(
        self, key: str, claim: binds.BindClaim, local: LocalPath, mount: Model
    ) -> None:
        """Add a bind mount that this service or another one may write to."""
        source, is_stored = PurePath(mount["source"]), binds.is_stored(self._inputs, claim.name)
        shown = binds.shown_path(self._project, source)
        is_global = self._service.deploy.get("mode") == "global"
        if is_global and binds.has_only_configuration(local, source):
            text = f"{shown} is a read-only copy, because pods on all nodes share no volume"
            self._findings.warn(key, f"{text}; add :ro to all its mounts to confirm that")
            self._pod.mount_read_only(local, mount["target"])
            return
        if local.state == "unusable" and is_stored:
            self._findings.warn(key, f"the volume {claim.name} gets no new files: {local.reason}")
        elif local.state == "unusable":
            self._findings.error(key, f"cannot mount {shown}: {local.reason}")
        elif local.state == "missing" and not (is_stored or _may_create(mount)):
            self._findings.error(key, f"{shown} does not exist")
        if not claim.gets_files:
            text = f"{shown} has no files here, so it becomes the empty volume {claim.name}"
            self._findings.warn(key, text)
            self._add_empty_claim(claim, mount)
            return
        if is_global:
            text = f"pods on all nodes cannot share what is written to {shown}"
            self._findings.error(key, f"{text}: add :ro to all its mounts")
        elif not is_stored and not mount.get("read_only"):
            text = f"{shown} is copied into the volume {claim.name}, which is on one node"
            self._findings.warn(key, f"{text}; add :ro if the service only reads it")
        is_configuration = binds.is_only_configuration(local, source, mount["target"])
        mount = mount | {"is_configuration": is_configuration}
        added = self._add_directory_claim(claim.name, claim.origin, mount)
        self._pod.copy_files(added, claim.path, local, source.name)

    def _add_empty_claim(self, claim: binds.BindClaim, mount: Model) -> None:
        added = self._add_directory_claim(claim.name, claim.origin, mount)
        if "driver_key" in mount and not (mount.get("volume") or {}).get("nocopy"):
            self._fill(added)

    def _comes_from_the_image(self, source: PurePath, local: LocalPath) -> bool:
        """Return whether a path is the build context, or a large part of it that nobody writes."""
        if binds.is_source_code(self._project, self._service, source):
            return True
        context = (self._service.model.get("build") or {}).get("context")
        if context is None or local.state != "too large" or not source.is_relative_to(context):
            return False
        return binds.find_claim(self._inputs, source, local) is None

    def _add_source_code(self, key: str, source: PurePath, local: LocalPath, mount: Model) -> None:
        if binds.image_lacks(self._inputs, self._service, source):
            self._add_code_of_project(key, source, local, mount)
            return
        target = protocol.normalized(mount["target"])
        shown = binds.shown_path(self._project, source)
        self._source_code_paths.append(target)
        if mount.get("read_only") or target in protocol.scratch_paths(self._service.annotations):
            self._findings.warn(key, f"{shown} is not mounted: the image is built from it")
            return
        claim = binds.claim_name_of("source", self._project, source)
        advice = f"remove the mount if the service keeps no data in {target}"
        if self._service.deploy.get("mode") == "global":
            self._findings.error(key, f"pods on all nodes cannot share {shown}: {advice}")
        elif not binds.is_stored(self._inputs, claim):
            text = f"{shown} becomes the volume {claim}, with the image's files"
            self._findings.warn(key, f"{text}; for faster updates, {advice}")
        self._pod.copy_image(self._add_directory_claim(claim, shown, mount))

    def _add_code_of_project(
        self, key: str, source: PurePath, local: LocalPath, mount: Model
    ) -> None:
        """Add source code that the image lacks."""
        shown = binds.shown_path(self._project, source)
        if local.state != "directory":
            reason = local.reason or "it has more than 1 MB or 300 files"
            text = f"the image lacks the code of {shown}, which cannot be uploaded ({reason})"
            advice = f"make it the build context, and add `COPY . {mount['target']}`"
            self._findings.error(key, f"{text}: {advice}")
        elif mount.get("read_only"):
            self._pod.mount_read_only(local, mount["target"])
        else:
            name = binds.claim_name_of("source", self._project, source)
            self._add_written(key, binds.BindClaim(name, shown), local, mount)

    def _is_of_the_node(self, source: PurePath, local: LocalPath, mount: Model) -> bool:
        """Return whether a bind mount means a path of the node, and not one of this machine."""
        if local.state in ("of the node", "outside"):
            return True
        if binds.is_stored(self._inputs, _anchor_of(source)):
            return True
        if local.state != "missing" or source.is_relative_to(self._project.directory):
            return False
        if not _may_create(mount):
            return True
        # A directory that Docker would create becomes a volume, which backups include.
        parent = self._project.directory.parent
        is_sibling = source.is_relative_to(parent) and parent != parent.parent
        return not is_sibling and binds.find_claim(self._inputs, source, local) is None

    def _add_host_path(self, key: str, source: PurePath, local: LocalPath, mount: Model) -> None:
        must_exist = local.state == "outside" or not (_may_create(mount) or source.suffix)
        kind = "Socket" if source.suffix == ".sock" else "Directory" if must_exist else None
        host_path = without_empty({"path": mount["source"], "type": kind})
        self._pod.mount({"hostPath": host_path}, mount["target"], readOnly=mount.get("read_only"))
        if local.state == "of the node" and not mount.get("read_only"):
            self.volumes_without_data.append(self.volumes[-1]["name"])
        self._findings.warn(key, f"{source} is that of the node, and no backup includes it")
        is_everywhere = local.state == "of the node" or self._service.deploy.get("mode") == "global"
        if not is_everywhere and binds.find_claim(self._inputs, source, local):
            # An empty claim keeps the pods on the node that has what they have written.
            anchor = _anchor_of(source)
            self.claims.add(anchor)
            self._create_claim(anchor, anchor)
            self._pod.add_volume({"persistentVolumeClaim": {"claimName": anchor}})
            self._writes_data |= not mount.get("read_only")

    def _add_devices(self) -> None:
        permissions = {}
        for index, stated in enumerate(self._service.model.get("devices") or ()):
            # Earlier versions of Compose print the short syntax.
            fields = ("source", "target", "permissions")
            is_short = isinstance(stated, str)
            device = dict(zip(fields, stated.split(":"), strict=False)) if is_short else stated
            source, allowed = device["source"], device.get("permissions") or "rwm"
            target = device.get("target") or source
            if not target.startswith("/"):  # as in /dev/kvm:rw
                target, allowed = source, target
            if (kind := device_type(source)) is None or not set(allowed) <= set("rwm"):
                key = self._service.path(f"devices[{index}]")
                self._findings.error(key, "write PATH, or PATH:PATH and some of the letters rwm")
                continue
            self._pod.mount({"hostPath": {"path": source, "type": kind}}, target)
            self.volumes_without_data.append(self.volumes[-1]["name"])
            permissions[target] = allowed
        if permissions:
            self.annotations[protocol.DEVICES] = protocol.encode(permissions)
            self._writes_data = True  # Most devices have one user at a time.

    def _add_definition(self, section: str, use: Model, target: str) -> None:
        definition = self._project.definition(section, use["source"])
        key, mode = f"{section}.{use['source']}", use.get("mode")
        mode = int(mode, 8) if isinstance(mode, str) else mode
        owner = self._owner(section, use)
        if definition.get("external"):
            if owner != ROOT:
                self._findings.error(f"{key}.external", "its file cannot have a uid or a gid")
            name = definition.get("name") or use["source"]
            items = [{"key": name, "path": "file", "mode": mode or _READABLE}]
            source = {"secret": {"secretName": object_name(name), "items": items}}
            self._pod.mount(source, target, subPath="file", readOnly=True)
            return
        if definition.get("file"):
            local = self._local_paths[definition["file"]]
            if not local.files:
                reason = local.reason or f"it is {local.state.replace('directory', 'empty')}"
                self._findings.error(f"{key}.file", f"cannot use {definition['file']}: {reason}")
                return
        elif "content" in definition or not definition.get("environment"):
            local = LocalPath("file", {"": File(definition.get("content", "").encode())})
        else:
            self._findings.error(f"{key}.environment", f"{definition['environment']} is not set")
            return
        # The local permissions could lock the container's user out.
        files = {
            path: File(file.content, (mode or _default_mode(file)) & 0o777)
            for path, file in local.files.items()
        }
        directories = dict.fromkeys(local.directories, 0o755)
        self._pod.mount_read_only(
            local._replace(files=files, directories=directories), target, owner
        )

    def _owner(self, section: str, use: Model) -> Owner:
        numbers = [str(use.get(field) or 0) for field in ("uid", "gid")]
        if all(number.isdecimal() and int(number) < 1 << 31 for number in numbers):
            return Owner(*map(int, numbers))
        key = self._service.path(f"{section}.{use['source']}")
        self._findings.error(key, "its uid and gid must be numbers")
        return ROOT

    def _add_tmpfs(self, entry: str) -> None:
        target, _, flags = entry.partition(":")
        options = {word.partition("=")[0]: word for word in flags.split(",")}
        if size_bytes := parse_tmpfs_size(options.get("size", "").removeprefix("size=")):
            del options["size"]
        if ignored := ",".join(w for w in options.values() if w not in _TMPFS_DEFAULTS):
            self._findings.warn(self._service.path("tmpfs"), f"{ignored} has no effect")
        self._add_memory(target, size_bytes)

    def _add_memory(self, target: str, size_bytes: str | int | None) -> None:
        limit = {"sizeLimit": str(size_bytes)} if size_bytes else {}
        self._pod.mount({"emptyDir": {"medium": "Memory", **limit}}, target)


def _may_create(mount: Model) -> bool:
    return bool((mount.get("bind") or {}).get("create_host_path", True))


def _anchor_of(source: PurePath) -> str:
    return object_name(f"node-of-{source}")


def _default_mode(file: File) -> int:
    return _EXECUTABLE if file.mode & 0o100 else _READABLE
