"""Static pods: read from manifest files, and shown in the API as mirror pods.

They run even if the API server is unreachable. The uid of a static pod is a hash of its manifest,
so a restarted agent finds its containers, and an edited file is a new pod. The mirror pod has its
own uid and carries the status. If it is deleted, the agent creates it again.
"""

from __future__ import annotations

from contextlib import suppress
from hashlib import sha256
from typing import TYPE_CHECKING, Final, NamedTuple, cast

import structlog

from decube.agent.node_state.pod_status import force_delete_terminated_pod
from decube.kit.errors import AlreadyExists, Conflict, Invalid, NotFound
from decube.kit.presence import file_exists, path_exists
from decube.kit.text import BYTE_ORDER_MARK, decode, encoding_of
from decube.kube.kinds import NODES, PODS
from decube.kube.metadata import (
    Object,
    ObjectKey,
    annotations_of,
    is_terminating,
    key_of,
    labels_of,
    name_of,
    namespace_of,
    uid_of,
)
from decube.kube.nodes import node_owner_reference
from decube.kube.pods import (
    MIRROR_ANNOTATION,
    has_no_containers,
    is_terminal,
    objects_referenced_by_pod,
    projected_volume_sources,
)
from decube.model.timestamps import rfc3339

if TYPE_CHECKING:
    from collections.abc import Mapping
    from datetime import datetime
    from pathlib import Path

    from decube.client.kubernetes.client import KubernetesClient
    from decube.kit.clock import Clock
    from decube.kube.api import ObjectMeta, OwnerReference, Pod

_UID_LENGTH: Final = 32

_log = structlog.get_logger("decube.agent")


class StaticPodManager:
    """Holds the static pods of a node by uid, and manages their mirror pods in the API."""

    def __init__(
        self, api: KubernetesClient, manifests: StaticPodManifestReader, node: str
    ) -> None:
        self.pods: dict[str, Pod] = {}
        self._api = api
        self._manifests = manifests
        self._node = node
        self._mirror_uids: dict[str, str] = {}
        """The uid of the mirror pod, by the uid of its static pod."""

    def reload(self) -> None:
        """Reload the static pods from the manifest directory."""
        self.pods = self._manifests.read()
        self._mirror_uids = {
            uid: mirror_uid for uid, mirror_uid in self._mirror_uids.items() if uid in self.pods
        }

    def static_pod_for_mirror_pod(self, pod: Pod) -> Pod | None:
        """Translate a mirror pod to its static pod, keeping the mirror pod's status.

        Returns None if the static pod no longer exists. Any other kind of pod is returned
        unchanged.
        """
        if (uid := static_pod_uid_of_mirror(pod)) is None:
            return pod
        static_pod = self.pods.get(uid)
        if static_pod is None or key_of(static_pod) != key_of(pod):
            return None
        self._mirror_uids[uid] = uid_of(pod)
        status = pod.get("status", {}).copy()
        if is_terminal(pod):
            del status["phase"]  # Only its containers can make a static pod terminal.
        return {**static_pod, "status": {**static_pod["status"], **status}}

    def pod_with_mirror_pod_uid(self, pod: Pod) -> Pod | None:
        """Return a static pod with the uid of its mirror pod; None if it has no mirror yet.

        Returns a pod that is not static unchanged.
        """
        uid = uid_of(pod)
        if uid not in self.pods:
            return pod
        if uid not in self._mirror_uids:
            return None
        return {**pod, "metadata": {**pod["metadata"], "uid": self._mirror_uids[uid]}}

    def translate_mirror_pod_uid(self, uid: str) -> str:
        """Return the static pod's uid for a mirror pod's uid, like `TranslatePodUID`."""
        return next((static for static, mirror in self._mirror_uids.items() if mirror == uid), uid)

    async def sync_mirror_pods(self, api_pods: Mapping[ObjectKey, Pod]) -> None:
        """Delete orphaned mirror pods and create missing ones. Raises `DecubeError`."""
        for pod in list(api_pods.values()):
            uid = static_pod_uid_of_mirror(pod)
            if uid is None:
                continue
            static_pod = self.pods.get(uid)
            if static_pod is None or key_of(static_pod) != key_of(pod) or is_terminating(pod):
                with suppress(NotFound, Conflict):
                    await force_delete_terminated_pod(self._api, pod)
        for pod in list(self.pods.values()):
            if key_of(pod) not in api_pods:
                with suppress(AlreadyExists):
                    await self._create_mirror_pod(pod)

    async def _create_mirror_pod(self, pod: Pod) -> None:
        node = await self._api.get(NODES, "", self._node)
        owner: OwnerReference = {**node_owner_reference(node), "controller": True}
        metadata: ObjectMeta = {
            "name": name_of(pod),
            "namespace": namespace_of(pod),
            "labels": labels_of(pod),
            "annotations": {**annotations_of(pod), MIRROR_ANNOTATION: uid_of(pod)},
            "ownerReferences": [owner],
        }
        mirror: Pod = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": pod["spec"]}
        await self._api.create(PODS, namespace_of(pod), mirror)


def static_pod_uid_of_mirror(pod: Pod) -> str | None:
    """Return the uid of a mirror pod's static pod, None if the pod is not a mirror pod."""
    return None if has_no_containers(pod) else annotations_of(pod).get(MIRROR_ANNOTATION)


class _CachedStaticPodManifest(NamedTuple):
    """A static pod manifest: its last valid pod, and its mtime and size at the last read."""

    version: tuple[int, int]
    pod: Pod | None


class StaticPodManifestReader:
    """The directory of static pod manifests. A file that becomes invalid keeps its last pod."""

    def __init__(self, directory: Path, node: str, clock: Clock) -> None:
        self._directory = directory
        self._node = node
        self._clock = clock
        self._files: dict[str, _CachedStaticPodManifest] = {}

    def read(self) -> dict[str, Pod]:
        """Return the static pods in the directory by uid. Only changed files are parsed."""
        try:
            self._files = {
                path.name: self._parse_manifest_if_changed(path)
                for path in self._list_manifest_files()
            }
        except OSError as error:
            _log.warning("the static pods cannot be read", error=str(error))
        return {uid_of(file.pod): file.pod for file in self._files.values() if file.pod is not None}

    def _list_manifest_files(self) -> list[Path]:
        """Return the manifests, without the hidden files of editors. Raises `OSError`."""
        if not path_exists(self._directory):
            return []
        visible = (path for path in self._directory.iterdir() if not path.name.startswith("."))
        return sorted(path for path in visible if file_exists(path))

    def _parse_manifest_if_changed(self, path: Path) -> _CachedStaticPodManifest:
        """Parse a manifest unless it is unchanged. Raises `OSError`."""
        stat, old = path.stat(), self._files.get(path.name, _CachedStaticPodManifest((0, 0), None))
        version = (stat.st_mtime_ns, stat.st_size)
        if version == old.version:
            return old
        try:
            pod = _parse_static_pod_manifest(
                _read_with_unix_newlines(path), self._node, self._clock.now()
            )
        except (OSError, ValueError, Invalid) as error:
            _log.warning("a static pod cannot be used", file=str(path), error=str(error))
            return old if isinstance(error, OSError) else old._replace(version=version)
        return _CachedStaticPodManifest(version, pod)


def _read_with_unix_newlines(path: Path) -> str:
    """Read a static pod manifest, converting its line endings to LF."""
    # The static pod's uid is the hash of the result, so without the mark it would be replaced.
    data = path.read_bytes()
    bom = BYTE_ORDER_MARK if encoding_of(data) == "utf-8-sig" else ""
    return bom + decode(data).replace("\r\n", "\n").replace("\r", "\n")


# The YAML parsers and validation are imported on first use: they need memory, and few nodes have
# static pods.


def _parse_static_pod_manifest(content: str, node: str, now: datetime) -> Pod:
    """Return the defaulted and validated static pod in a manifest. Raises `Invalid`."""
    from decube.kit.documents.yaml_reader import YamlError, parse_document  # noqa: PLC0415
    from decube.kube.errors import StatusError  # noqa: PLC0415

    uid = sha256(f"{node}\n{content}".encode()).hexdigest()[:_UID_LENGTH]
    content = content.removeprefix(BYTE_ORDER_MARK)
    try:
        return _build_static_pod(_parse_single_yaml_object(content), uid, node, now)
    except (YamlError, StatusError, Invalid) as error:
        # An earlier release parsed manifests like configuration files: no-break spaces indent, and
        # `y` is a string. An upgrade must not stop their pods.
        with suppress(YamlError, StatusError, Invalid):
            if isinstance(manifest := parse_document(content), dict):
                return _build_static_pod(manifest, uid, node, now)
        raise Invalid(str(error)) from error


def _parse_single_yaml_object(content: str) -> Object:
    """Return the only object in a manifest, parsed as kubectl does. Raises `YamlError`."""
    from decube.kit.documents.manifests import KUBECTL, list_items  # noqa: PLC0415
    from decube.kit.documents.yaml_reader import parse_documents  # noqa: PLC0415

    documents = parse_documents(content, KUBECTL, repeated=[])
    if len(documents) == 1 and isinstance(documents[0], dict):
        documents = list_items(documents[0]) or documents
    if len(documents) > 1:
        raise Invalid("it has several documents: write one file for each pod")
    if not documents or not isinstance(documents[0], dict):
        raise Invalid("it has no object")
    return documents[0]


def _build_static_pod(manifest: Object, uid: str, node: str, now: datetime) -> Pod:
    """Bind a pod to this node, like `config.applyDefaults`. Raises `StatusError` and `Invalid`."""
    from decube.kube.validation.metadata import init_system_metadata  # noqa: PLC0415
    from decube.kube.validation.pods import decode_static_pod, default_and_validate_static_pod  # noqa: PLC0415

    pod = decode_static_pod(manifest)
    metadata, spec = pod["metadata"], pod["spec"]
    init_system_metadata(cast("Object", metadata), uid, rfc3339(now))
    metadata["name"] = f"{metadata.get('name', '')}-{node}"
    metadata.setdefault("namespace", "default")
    source = {"kubernetes.io/config.source": "file", "kubernetes.io/config.hash": uid}
    metadata["annotations"] = {**annotations_of(pod), **source}
    spec["nodeName"] = node
    # No taint evicts a static pod.
    spec["tolerations"] = [
        *spec.get("tolerations", ()),
        {"operator": "Exists", "effect": "NoExecute"},
    ]
    default_and_validate_static_pod(pod)
    if references := objects_referenced_by_pod(pod):
        resource, _, name = min(references)
        raise Invalid(f"a static pod runs without the API, so it cannot refer to {resource}/{name}")
    if any("serviceAccountToken" in source for source in projected_volume_sources(pod)):
        raise Invalid("a static pod has no service account, so it cannot project a token")
    return pod
