"""Volumes whose files come from the API: `configMap`, `secret`, `downwardAPI` and `projected`.

Like the kubelet's `AtomicWriter`, an update writes a new directory and then swaps the link
`..data`, so a container sees either all old files or all new ones:

    ..2026_01_02_03_04_05.123/config    the files
    ..data -> ..2026_01_02_03_04_05.123
    config -> ..data/config             the path that the container opens
"""

from __future__ import annotations

import base64
import os
import re
import shutil
import stat
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.agent.fs_group import pod_fs_group
from decube.agent.references import PodConfigError, PodReferencedObjectReader
from decube.agent.runtime.environment import resolve_pod_field_ref, resolve_resource_field_ref
from decube.agent.runtime.security_context import common_run_as_user
from decube.kit.presence import file_exists, path_exists
from decube.kube.kinds import CLUSTER_TRUST_BUNDLES, CONFIG_MAPS, SECRETS
from decube.kube.metadata import namespace_of
from decube.model.selector import read_selector

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping
    from datetime import datetime
    from pathlib import Path

    from decube.kube.api import (
        ClusterTrustBundle,
        ClusterTrustBundleProjection,
        ConfigMapProjection,
        DownwardAPIVolumeFile,
        Pod,
        SecretProjection,
        ServiceAccountTokenProjection,
        Volume,
        VolumeProjection,
    )
    from decube.kube.kinds import ResourceKind

_PROJECTED_SOURCES: Final = ("configMap", "secret", "downwardAPI", "projected")
_DEFAULT_MODE: Final = 0o644
_PRIVATE_MODE: Final = 0o600
_DATA_LINK: Final = "..data"
_GROUP_READABLE, _DIRECTORY_MODE = 0o440, 0o755
_CERTIFICATE: Final = re.compile(r"-----BEGIN CERTIFICATE-----([^-]*)-----END CERTIFICATE-----")
_PEM_LINE: Final = re.compile(r".{1,64}")


class ProjectedObjectSelector(NamedTuple):
    """The kind, namespace and field selector for watching the source objects of a volume."""

    kind: ResourceKind[Any]
    namespace: str
    field_selector: str


def is_atomic_writer_volume(volume: Volume) -> bool:
    """Return whether a volume is a `configMap`, `secret`, `downwardAPI` or `projected` one."""
    return any(source in volume for source in _PROJECTED_SOURCES)


def watched_sources_of_volume(pod: Pod, volume: Volume) -> frozenset[ProjectedObjectSelector]:
    """Return the ConfigMaps, Secrets and ClusterTrustBundles whose changes affect a volume."""
    namespace, selectors = namespace_of(pod), set()
    for source in _projection_sources_and_mode(volume)[0]:
        if reference := source.get("configMap") or source.get("secret"):
            kind = CONFIG_MAPS if "configMap" in source else SECRETS
            if name := reference.get("name"):
                selectors.add(ProjectedObjectSelector(kind, namespace, f"metadata.name={name}"))
        elif bundle := source.get("clusterTrustBundle"):
            selectors.add(
                ProjectedObjectSelector(
                    CLUSTER_TRUST_BUNDLES, "", _trust_bundle_field_selector(bundle)
                )
            )
    return frozenset(selectors)


def token_requests_of_volume(volume: Volume) -> Iterator[tuple[str, int]]:
    """Yield the audience and lifetime in seconds of each service account token in a volume."""
    for source in volume.get("projected", {}).get("sources") or ():
        if "serviceAccountToken" in source:
            yield _token_audience_and_expiration(source["serviceAccountToken"])


def _token_audience_and_expiration(source: ServiceAccountTokenProjection) -> tuple[str, int]:
    return source.get("audience", ""), source.get("expirationSeconds", 3600)


async def build_projected_volume_files(
    pod: Pod,
    volume: Volume,
    references: PodReferencedObjectReader,
    certificates: Mapping[str, bytes],
) -> dict[str, ProjectedFile]:
    """Return the files of a volume made from API objects, by path. Raises `PodConfigError`.

    `certificates` are the files of its `podCertificate` sources.
    """
    sources, mode = _projection_sources_and_mode(volume)
    files = {
        path: _credential_file_with_pod_owner_and_mode(pod, data, mode)
        for path, data in certificates.items()
    }
    for source in sources:
        files |= await _files_of_projection_source(pod, source, mode, references)
    return files


def _projection_sources_and_mode(volume: Volume) -> tuple[list[VolumeProjection], int]:
    """Return the `sources` and `defaultMode` of a `projected` volume.

    A `configMap`, `secret` or `downwardAPI` volume is treated as a projection with one source.
    """
    if config_map := volume.get("configMap"):
        return [{"configMap": config_map}], config_map.get("defaultMode", _DEFAULT_MODE)
    if secret := volume.get("secret"):
        projection: SecretProjection = {
            "name": secret.get("secretName", ""),
            "items": secret.get("items", []),
            "optional": bool(secret.get("optional")),
        }
        return [{"secret": projection}], secret.get("defaultMode", _DEFAULT_MODE)
    if downward_api := volume.get("downwardAPI"):
        return [{"downwardAPI": downward_api}], downward_api.get("defaultMode", _DEFAULT_MODE)
    projected = volume.get("projected", {})
    return projected.get("sources") or [], projected.get("defaultMode", _DEFAULT_MODE)


async def _files_of_projection_source(
    pod: Pod, source: VolumeProjection, mode: int, references: PodReferencedObjectReader
) -> dict[str, ProjectedFile]:
    """Return the files of one source of a projected volume."""
    namespace = namespace_of(pod)
    if "serviceAccountToken" in source:
        request = source["serviceAccountToken"]
        token = await references.get_service_account_token(
            pod, *_token_audience_and_expiration(request)
        )
        return {
            request["path"]: _credential_file_with_pod_owner_and_mode(
                pod, token.token.encode(), mode
            )
        }
    if "downwardAPI" in source:
        return {
            item["path"]: ProjectedFile(
                _downward_api_value(pod, item, references).encode(), item.get("mode", mode)
            )
            for item in source["downwardAPI"].get("items", ())
        }
    if "configMap" in source:
        config_map = await references.get_config_map(namespace, source["configMap"])
        data = {key: value.encode() for key, value in (config_map.get("data") or {}).items()}
        data |= _decode_base64_values(config_map.get("binaryData"))
        return _files_of_config_map_or_secret(
            source["configMap"], data, mode, f"configMap {namespace}"
        )
    if "secret" in source:
        secret = await references.get_secret(namespace, source["secret"])
        return _files_of_config_map_or_secret(
            source["secret"], _decode_base64_values(secret.get("data")), mode, f"secret {namespace}"
        )
    if bundle := source.get("clusterTrustBundle"):
        found = await references.list_cluster_trust_bundles(_trust_bundle_field_selector(bundle))
        return {
            bundle.get("path", ""): _credential_file_with_pod_owner_and_mode(
                pod, trust_bundles_to_pem(bundle, found), mode
            )
        }
    if source and "podCertificate" not in source:
        raise PodConfigError(
            f"this node does not support {next(iter(source))} in a projected volume"
        )
    return {}


def _credential_file_with_pod_owner_and_mode(pod: Pod, data: bytes, mode: int) -> ProjectedFile:
    """Return a credential file whose owner and mode follow the pod's security context.

    It is not world-readable if all containers share a `runAsUser`, or the pod has an `fsGroup`.
    """
    user = common_run_as_user(pod)
    is_private = user >= 0 or pod_fs_group(pod) >= 0
    return ProjectedFile(data, _PRIVATE_MODE if is_private else mode, user)


def _trust_bundle_field_selector(source: ClusterTrustBundleProjection) -> str:
    if name := source.get("name"):
        return f"metadata.name={name}"
    return f"spec.signerName={source.get('signerName', '')}"


def trust_bundles_to_pem(
    source: ClusterTrustBundleProjection, bundles: Iterable[ClusterTrustBundle]
) -> bytes:
    """Return the distinct certificates of the selected bundles as PEM. Raises `PodConfigError`.

    `bundles` are those with the source's name or signer. Like `normalizeTrustAnchors`, but sorted.
    """
    if "labelSelector" in source:
        selector = read_selector(source["labelSelector"])
        bundles = (item for item in bundles if selector.matches(item["metadata"].get("labels", {})))
    elif not source.get("name"):
        bundles = ()  # A signer without a selector matches nothing.
    texts = (bundle["spec"].get("trustBundle", "") for bundle in bundles)
    anchors = {pem for text in texts for pem in normalize_pem_certificates(text)}
    if not anchors and not source.get("optional"):
        raise PodConfigError(
            f"no ClusterTrustBundle matches {_trust_bundle_field_selector(source)}"
        )
    return b"".join(sorted(anchors))


def normalize_pem_certificates(text: str) -> Iterator[bytes]:
    """Yield the certificates of a PEM text in lines of 64 characters, without any other data."""
    for encoded in _CERTIFICATE.findall(text):
        lines = "\n".join(_PEM_LINE.findall("".join(encoded.split())))
        yield f"-----BEGIN CERTIFICATE-----\n{lines}\n-----END CERTIFICATE-----\n".encode()


def _files_of_config_map_or_secret(
    source: ConfigMapProjection | SecretProjection,
    data: Mapping[str, bytes],
    mode: int,
    error_prefix: str,
) -> dict[str, ProjectedFile]:
    """Return a file for each ConfigMap or Secret key in `items`, by default for all keys."""
    if not (items := source.get("items")):
        return {key: ProjectedFile(value, mode) for key, value in data.items()}
    files = {}
    for item in items:
        if item["key"] in data:
            files[item["path"]] = ProjectedFile(data[item["key"]], item.get("mode", mode))
        elif not source.get("optional"):
            raise PodConfigError(
                f"{error_prefix}/{source.get('name', '')} has no key {item['key']}"
            )
    return files


def _decode_base64_values(data: Mapping[str, str] | None) -> dict[str, bytes]:
    return {key: base64.b64decode(value) for key, value in (data or {}).items()}


def _downward_api_value(
    pod: Pod, file: DownwardAPIVolumeFile, references: PodReferencedObjectReader
) -> str:
    if field := file.get("fieldRef"):
        return resolve_pod_field_ref(pod, field["fieldPath"])
    container = pod["spec"]["containers"][0]
    return resolve_resource_field_ref(
        pod, container, file["resourceFieldRef"], references.allocatable
    )


class ProjectedFile(NamedTuple):
    """The content, mode and owner UID of a projected file. UID -1 means the agent's own user."""

    data: bytes
    mode: int
    owner: int = -1


def write_volume_files_atomically(
    directory: Path, files: Mapping[str, ProjectedFile], now: datetime, group: int
) -> None:
    """Atomically replace the files of a volume, and complete an interrupted write.

    The files become readable for `group`, unless that is -1. Raises `PodConfigError`, `OSError`.
    """
    files = {_clean_path_in_volume(name): content for name, content in files.items()}
    if _read_volume_files(directory) != {name: content.data for name, content in files.items()}:
        new_directory = directory / now.strftime("..%Y_%m_%d_%H_%M_%S.%f")
        new_directory.mkdir(parents=True, exist_ok=True)
        for name, content in files.items():
            path = new_directory / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(content.data)
            os.chown(path, content.owner, group)
            path.chmod(content.mode | (_GROUP_READABLE if group >= 0 else 0))
        for subdirectory in (directory, *new_directory.glob("**/")):
            os.chown(subdirectory, -1, group)
            # Regardless of the agent's umask. The links inherit the group.
            subdirectory.chmod(_DIRECTORY_MODE | (stat.S_ISGID if group >= 0 else 0))
        link = directory / "..data_tmp"
        link.unlink(missing_ok=True)
        link.symlink_to(new_directory.name)
        link.replace(directory / _DATA_LINK)
    visible = {name.partition("/")[0] for name in files}
    for name in visible:
        if not os.path.lexists(directory / name):
            (directory / name).symlink_to(f"{_DATA_LINK}/{name}")
    current = {*visible, _DATA_LINK, (directory / _DATA_LINK).readlink().name}
    for entry in (entry for entry in directory.iterdir() if entry.name not in current):
        if entry.is_symlink():
            entry.unlink()
        elif entry.name.startswith(".."):  # Any other entry is a nested mount point.
            shutil.rmtree(entry, ignore_errors=True)


def is_volume_populated(directory: Path) -> bool:
    """Return whether the files of a volume have been written to a directory."""
    return path_exists(directory / _DATA_LINK)


def read_volume_file(directory: Path, name: str) -> bytes:
    """Return the current content of one file of a volume. Raises `OSError`, `PodConfigError`."""
    return (directory / _DATA_LINK / _clean_path_in_volume(name)).read_bytes()


def _clean_path_in_volume(name: str) -> str:
    """Normalize the path of a file in a volume, like `validatePayload`. Raises `PodConfigError`.

    Earlier releases stored pods without validating the paths of certificates and trust bundles.
    """
    path = os.path.normpath(name)
    if path == "." or path.startswith(("/", "..")) or ".." in name.split("/") or "\0" in name:
        raise PodConfigError(f"{name!r} is not a valid path for a file in a volume")
    return path


def _read_volume_files(directory: Path) -> dict[str, bytes] | None:
    """Return the current files of a volume, None before the first write."""
    data = directory / _DATA_LINK
    if not is_volume_populated(directory):
        return None
    return {
        str(path.relative_to(data)): path.read_bytes()
        for path in data.rglob("*")
        if file_exists(path)
    }
