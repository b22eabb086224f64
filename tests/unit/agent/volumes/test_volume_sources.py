"""The sources of volumes become the arguments and files that the kubelet makes of them."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

import pytest

from decube.agent.references import PodConfigError
from decube.agent.volumes.nfs import nfs_export
from decube.agent.volumes.projected import (
    ProjectedFile,
    read_volume_file,
    trust_bundles_to_pem,
    write_volume_files_atomically,
)
from decube.agent.volumes.sources import (
    allows_selinux_relabel,
    ensure_empty_dir,
    huge_page_size_of_medium,
    is_recursive_read_only,
    verify_node_affinity,
    verify_volume_mode,
)
from decube.cri.features import RuntimeFeatures
from decube.kube.local_volumes import LOCAL_PROVISIONER, PROVISIONED_BY

if TYPE_CHECKING:
    from pathlib import Path


def pem(text: str) -> str:
    return f"-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n"


BUNDLES: list[Any] = [
    {"metadata": {"labels": {"live": "yes"}}, "spec": {"trustBundle": f"note\n{pem('BBBB')}"}},
    {"metadata": {}, "spec": {"trustBundle": pem("BB\nBB") + pem("AAAA")}},
]


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ({"name": "any"}, pem("AAAA") + pem("BBBB")),
        ({"signerName": "a/b", "labelSelector": {}}, pem("AAAA") + pem("BBBB")),
        ({"signerName": "a/b", "labelSelector": {"matchLabels": {"live": "yes"}}}, pem("BBBB")),
        ({"signerName": "a/b", "optional": True}, ""),
    ],
)
def test_trust_anchors_are_selected_and_distinct(source: dict[str, Any], expected: str) -> None:
    assert trust_bundles_to_pem(source, BUNDLES).decode() == expected


def test_a_missing_trust_bundle_is_an_error() -> None:
    with pytest.raises(PodConfigError, match="no ClusterTrustBundle matches"):
        trust_bundles_to_pem({"name": "absent"}, [])


@pytest.mark.parametrize("path", ["{root}/file", "../../file", "a/../../../file", "a\0b", ""])
def test_no_file_outside_of_a_volume_is_read_or_written(tmp_path: Path, path: str) -> None:
    outside, volume, name = tmp_path / "file", tmp_path / "volume", path.format(root=tmp_path)
    outside.write_text("kept")
    with pytest.raises(PodConfigError, match="not a valid path"):
        write_volume_files_atomically(
            volume, {name: ProjectedFile(b"", 0o644)}, datetime(2026, 1, 1, tzinfo=UTC), -1
        )
    with pytest.raises(PodConfigError, match="not a valid path"):
        read_volume_file(volume, name)
    assert outside.read_text() == "kept"


def test_an_nfs_export_has_its_options_and_brackets_for_ipv6() -> None:
    export = nfs_export({"server": "fd00::1", "path": "/a", "readOnly": True}, ["nfsvers=4.1"])
    assert export == ("[fd00::1]:/a", ("retry=0", "nfsvers=4.1", "ro"))
    with pytest.raises(PodConfigError, match="no host name"):
        nfs_export({"server": "-V", "path": "/"})


def test_recursive_read_only_depends_on_the_runtime() -> None:
    old, new = RuntimeFeatures(), RuntimeFeatures(has_recursive_read_only_mounts=True)
    assert not is_recursive_read_only({}, new)
    assert is_recursive_read_only({"recursiveReadOnly": "IfPossible"}, new)
    assert not is_recursive_read_only({"recursiveReadOnly": "IfPossible"}, old)
    with pytest.raises(PodConfigError, match="needs containerd 2"):
        is_recursive_read_only({"recursiveReadOnly": "Enabled"}, old)


def test_files_of_the_host_and_of_nfs_keep_their_selinux_labels() -> None:
    claim: Any = {"persistentVolumeClaim": {}}
    of_host: Any = {"metadata": {}, "spec": {"hostPath": {}}}
    provisioned = of_host | {"metadata": {"annotations": {PROVISIONED_BY: LOCAL_PROVISIONER}}}
    assert allows_selinux_relabel({"emptyDir": {}}, None)
    assert allows_selinux_relabel(claim, provisioned)
    assert not allows_selinux_relabel(claim, of_host)
    assert not allows_selinux_relabel({"hostPath": {}}, None)
    assert not allows_selinux_relabel({"nfs": {}}, None)


def test_a_medium_of_huge_pages_needs_one_requested_size() -> None:
    limits = {"hugepages-2Mi": "4Mi", "hugepages-1Gi": "1Gi"}
    pod: Any = {"spec": {"containers": [{"resources": {"limits": limits}}]}}
    assert huge_page_size_of_medium(pod, "HugePages-1Gi") == 2**30
    for medium, problem in (("HugePages", "name one"), ("HugePages-x", "no such")):
        with pytest.raises(PodConfigError, match=problem):
            huge_page_size_of_medium(pod, medium)


@pytest.mark.parametrize(
    ("mode", "field", "problem"),
    [
        ("Block", "volumeMounts", "is specified in volumeMounts"),
        ("Filesystem", "volumeDevices", "is specified in volumeDevices"),
        ("Block", "volumeDevices", "/ is no block device"),
    ],
)
def test_a_volume_is_used_only_in_its_mode(mode: str, field: str, problem: str) -> None:
    pod: Any = {"spec": {"containers": [{field: [{"name": "data"}]}]}}
    persistent: Any = {"spec": {"volumeMode": mode, "local": {"path": "/"}}}
    with pytest.raises(PodConfigError, match=f"volume data has volumeMode {mode}, but {problem}"):
        verify_volume_mode(pod, {"name": "data"}, persistent)


def test_a_volume_is_used_only_on_the_nodes_of_its_affinity() -> None:
    term = {"matchExpressions": [{"key": "zone", "operator": "In", "values": ["east"]}]}
    affinity = {"required": {"nodeSelectorTerms": [term]}}
    persistent: Any = {"metadata": {"name": "data"}, "spec": {"nodeAffinity": affinity}}
    verify_node_affinity(persistent, {"metadata": {"name": "one", "labels": {"zone": "east"}}})
    with pytest.raises(PodConfigError, match="volume data: its nodeAffinity excludes the node two"):
        verify_node_affinity(persistent, {"metadata": {"name": "two", "labels": {"zone": "west"}}})


def test_the_paths_of_files_are_normalized(tmp_path: Path) -> None:
    """A container did not see `./config`, and each resync rewrote the volume."""
    files = dict.fromkeys(("./config", "a//b"), ProjectedFile(b"1", 0o644))
    for year in (2026, 2027):
        write_volume_files_atomically(tmp_path, files, datetime(year, 1, 1, tzinfo=UTC), -1)
    assert (tmp_path / "config").read_bytes() == (tmp_path / "a/b").read_bytes() == b"1"
    assert (tmp_path / "..data").readlink().name.startswith("..2026")


def test_an_interrupted_write_is_completed(tmp_path: Path) -> None:
    """The link to a file stayed missing until the content changed."""
    files, now = {"config": ProjectedFile(b"1", 0o644)}, datetime(2026, 1, 1, tzinfo=UTC)
    write_volume_files_atomically(tmp_path, files, now, -1)
    (tmp_path / "mount-point").mkdir()
    complete = set(tmp_path.iterdir())
    (tmp_path / "config").unlink()
    (tmp_path / "..2025").mkdir()
    write_volume_files_atomically(tmp_path, files, now, -1)
    assert set(tmp_path.iterdir()) == complete


@pytest.mark.parametrize(("before", "after"), [(None, 0o777), (0, 0o777), (0o700, 0o700)])
def test_an_empty_dir_keeps_the_mode_that_its_pod_gave_it(
    tmp_path: Path, before: int | None, after: int
) -> None:
    """A new agent or sandbox reset it. A set-up that was interrupted leaves the mode 0."""
    path = tmp_path / "data"
    if before is not None:
        path.mkdir(mode=before)
    ensure_empty_dir({"spec": {}}, {"name": "data", "emptyDir": {}}, path, {})
    assert path.stat().st_mode & 0o7777 == after
