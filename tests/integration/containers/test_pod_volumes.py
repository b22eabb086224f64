"""Volumes that need a recent runtime or an NFS client, and volumes after a reboot."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.nodes.agent import Cluster, cluster_of_one, is_ready
from tests.support.nodes.containerd import IMAGE, Containerd, release_program_directories
from tests.support.nodes.images import Image
from tests.support.waiting import wait_until

from decube.agent.mounts import mount_points_below, mount_tmpfs, unmount_all_below

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

pytestmark = [pytest.mark.slow, pytest.mark.cold_start, pytest.mark.timeout(900)]

MOUNT_NFS = """#!/bin/sh
test -d "${1#*:}" || { echo "mount.nfs: access denied by server" >&2; exit 32; }
echo "$4" > "${1#*:}/options"
exec mount --bind "${1#*:}" "$2"
"""
"""Stands in for the host's NFS client. test_nfs.py has the real one."""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    class Release(Containerd):
        program_directories = release_program_directories()

    programs = tmp_path_factory.mktemp("programs")
    (programs / "mount.nfs").write_text(MOUNT_NFS)
    (programs / "mount.nfs").chmod(0o755)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PATH", str(programs), prepend=os.pathsep)
        with cluster_of_one(tmp_path_factory.mktemp("cluster"), Release) as running:
            yield running


def run(cluster: Cluster, script: str, mounts: list[dict[str, Any]], **spec: object) -> None:
    main = {"name": "main", "image": IMAGE, "command": ["sh", "-c", script], "volumeMounts": mounts}
    cluster.run_pod("web", containers=[main], **spec)


def create(cluster: Cluster, kind: str, name: str, **fields: object) -> None:
    cluster.objects.apply({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, **fields})


def delete_pod_and_find_no_mount(cluster: Cluster) -> None:
    cluster.delete_pods("web")
    assert not mount_points_below(cluster.agents[0].directory / "data")


def test_an_image_and_its_parts_are_read_only_volumes(cluster: Cluster) -> None:
    cluster.agents[0].containerd.add(Image(files={"etc/model": b"weights"}), "localhost/model:1")
    mounts = [
        {"name": "model", "mountPath": "/all"},
        {"name": "model", "mountPath": "/part", "subPath": "etc"},
    ]
    volumes = [{"name": "model", "image": {"reference": "localhost/model:1"}}]
    script = "cat /all/etc/model /part/model; ! touch /all/new 2> /dev/null"
    run(cluster, script, mounts, volumes=volumes, restartPolicy="Never")
    cluster.wait_for_phase("web", "Succeeded")
    assert cluster.logs("web").strip() == "weights" * 2
    delete_pod_and_find_no_mount(cluster)


def test_a_recursive_read_only_mount_protects_submounts(cluster: Cluster, tmp_path: Path) -> None:
    (tmp_path / "part/disk").mkdir(parents=True)
    mount_tmpfs(tmp_path / "part/disk")
    common = {"name": "host", "readOnly": True, "subPath": "part"}
    mounts = [
        {**common, "mountPath": "/plain"},
        {**common, "mountPath": "/deep", "recursiveReadOnly": "IfPossible"},
    ]
    volumes = [{"name": "host", "hostPath": {"path": str(tmp_path)}}]
    try:
        script = "touch /plain/disk/a && ! touch /deep/disk/b"
        run(cluster, script, mounts, volumes=volumes, restartPolicy="Never")
        (status,) = cluster.wait_for_phase("web", "Succeeded")["containerStatuses"]
        modes = [mount["recursiveReadOnly"] for mount in status["volumeMounts"]]
        assert modes == ["Disabled", "Enabled"]
        delete_pod_and_find_no_mount(cluster)
        assert (tmp_path / "part/disk/a").exists()
    finally:
        unmount_all_below(tmp_path)


def test_a_pod_waits_for_its_nfs_exports_and_leaves_their_files(
    cluster: Cluster, tmp_path: Path
) -> None:
    inline, claimed = tmp_path / "inline", tmp_path / "claimed"
    claimed.mkdir()
    common, size = {"accessModes": ["ReadWriteMany"], "storageClassName": ""}, {"storage": "1Gi"}
    export = {"nfs": {"server": "nas.example", "path": str(claimed)}, "mountOptions": ["vers=4.1"]}
    create(cluster, "PersistentVolume", "share", spec={**common, **export, "capacity": size})
    create(
        cluster, "PersistentVolumeClaim", "share", spec=common | {"resources": {"requests": size}}
    )
    volumes = [
        {"name": "inline", "nfs": {"server": "nas.example", "path": str(inline), "readOnly": True}},
        {"name": "claimed", "persistentVolumeClaim": {"claimName": "share"}},
    ]
    mounts = [
        {"name": "inline", "mountPath": "/inline"},
        {"name": "claimed", "mountPath": "/claimed", "subPath": "web"},
    ]
    script = "cp /inline/options /claimed/copy && ! touch /inline/new"
    run(cluster, script, mounts, volumes=volumes, restartPolicy="Never")
    cluster.wait_for_event("web", "FailedMount: .*cannot mount nas.example:.*access denied")
    inline.mkdir()
    cluster.wait_for_phase("web", "Succeeded")
    delete_pod_and_find_no_mount(cluster)
    assert (claimed / "web/copy").read_text() == "retry=0,ro\n"
    assert (claimed / "options").read_text() == "retry=0,vers=4.1\n"


def test_a_secret_returns_after_a_reboot_and_outlasts_its_object(cluster: Cluster) -> None:
    create(cluster, "Secret", "login", stringData={"word": "kept"})
    mounts = [{"name": "login", "mountPath": "/word", "subPath": "word"}]
    volumes = [{"name": "login", "secret": {"secretName": "login"}}]
    run(cluster, "stat -f -c %T /word; cat /word; echo; exec sleep 999", mounts, volumes=volumes)
    cluster.wait_for_ready_pods("web")
    (agent,) = cluster.agents
    pods = agent.directory / "data" / "pods"
    agent.stop()
    agent.containerd.remove_pods()
    unmount_all_below(pods.parent)
    assert not any(path.is_file() and b"kept" in path.read_bytes() for path in pods.rglob("*"))
    agent.start()
    cluster.wait_for_status(
        "web",
        lambda status: is_ready(status) and status["containerStatuses"][0]["restartCount"],
        "the container has restarted",
    )
    wait_until(lambda: cluster.logs("web") == "tmpfs\nkept\n", "it has read the Secret")
    cluster.kubectl("delete", "secret", "login")
    cluster.wait_for_event("web", 'FailedMount: volume "login" cannot be updated')
    assert next(pods.glob("*/volumes/login/word")).read_text() == "kept"
    delete_pod_and_find_no_mount(cluster)
