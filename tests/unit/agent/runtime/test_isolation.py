"""The limits of a pod's cgroup, the IDs of its user namespace, and the runtime's support."""

from __future__ import annotations

import shutil
from typing import TYPE_CHECKING, cast

import pytest

from decube.agent.references import PodConfigError
from decube.agent.runtime.isolation import (
    ensure_user_namespace_id_range,
    verify_security_settings_supported,
)
from decube.agent.runtime.resources import (
    container_cgroup_resources,
    oom_score_adj,
    pod_cgroup_resources,
)
from decube.cri.cgroups import cgroup_files, render_slice_unit
from decube.cri.features import RuntimeFeatures
from decube.cri.types import Resources

if TYPE_CHECKING:
    from pathlib import Path

    from decube.kube.api import Pod

MIB = 2**20
SMALL = {"limits": {"cpu": "250m", "memory": "10Mi"}}


def pod(*resources: object, **spec: object) -> Pod:
    containers = [{"resources": item} for item in resources]
    return cast("Pod", {"metadata": {}, "spec": {"containers": containers, **spec}})


@pytest.mark.parametrize(
    ("target", "memory_mib", "cpus", "shares"),
    [
        (pod({}), 0, 0, 2),
        (pod(SMALL, SMALL), 20, 0.5, 512),
        (pod(SMALL, {"limits": {"memory": "1Mi"}}), 11, 0, 256),
        (pod(SMALL, initContainers=[{}]), 0, 0, 256),
        (pod(SMALL, overhead={"memory": "5Mi"}), 15, 0.25, 256),
        (pod({}, {}, resources=SMALL), 10, 0.25, 256),
    ],
)
def test_a_pod_is_limited_by_itself_or_by_all_its_containers(
    target: Pod, memory_mib: int, cpus: float, shares: int
) -> None:
    found = pod_cgroup_resources(target)
    assert (found.memory_bytes, found.cpus, found.cpu_shares) == (memory_mib * MIB, cpus, shares)


def test_huge_limits_fit_the_integers_of_the_runtime() -> None:
    found = pod_cgroup_resources(pod({"limits": {"memory": "1e30", "cpu": "1e999"}}))
    assert (found.memory_bytes, found.cpus) == (2**63 - 1, 10**6)


def test_a_cpu_limit_gives_shares_beside_a_request_for_memory() -> None:
    target = pod({"requests": {"memory": "1Mi"}}, resources={"limits": {"cpu": "2"}})
    assert container_cgroup_resources(target, target["spec"]["containers"][0]).cpu_shares == 2048


def test_oom_scores_count_the_requests_of_the_pod_and_protect_sidecars() -> None:
    sidecar = {"restartPolicy": "Always"}
    shared = {"requests": {"memory": "300Mi"}}
    target = pod({"requests": {"memory": "100Mi"}}, initContainers=[sidecar], resources=shared)
    for container in (*target["spec"]["initContainers"], *target["spec"]["containers"]):
        assert oom_score_adj(target, container, 1000 * MIB) == 800


def test_both_versions_of_cgroups_and_systemd_get_the_same_limits() -> None:
    limits = Resources(memory_bytes=9, cpus=0.5, cpu_shares=512, huge_page_bytes={2 * MIB: 0})
    assert cgroup_files(limits, is_v2=True) == {
        "cpu.weight": "50",
        "cpu.max": "50000 100000",
        "memory.max": "9",
        "memory.swap.max": "0",
        "hugetlb.2MB.max": "0",
        "hugetlb.2MB.rsvd.max": "0",
    }
    assert cgroup_files(limits, is_v2=False) == {
        "cpu.shares": "512",
        "cpu.cfs_quota_us": "50000",
        "memory.limit_in_bytes": "9",
        "hugetlb.2MB.limit_in_bytes": "0",
        "hugetlb.2MB.rsvd.limit_in_bytes": "0",
    }
    assert render_slice_unit(limits).endswith(
        "CPUWeight=50\nCPUQuota=50%\nMemoryMax=9\nMemorySwapMax=0\n"
    )


def test_a_pod_does_not_get_the_ids_of_its_predecessor(tmp_path: Path) -> None:
    first = ensure_user_namespace_id_range(tmp_path / "a")
    shutil.rmtree(tmp_path / "a")
    assert ensure_user_namespace_id_range(tmp_path / "b") != first


def test_pods_keep_their_own_ids_until_their_directory_is_removed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("decube.agent.runtime.isolation._STARTS", 1)
    first, second = (ensure_user_namespace_id_range(tmp_path / uid) for uid in "ab")
    assert first.first + first.length <= second.first
    shutil.rmtree(tmp_path / "a")
    assert ensure_user_namespace_id_range(tmp_path / "b") == second
    assert ensure_user_namespace_id_range(tmp_path / "c") == first


@pytest.mark.parametrize(
    ("target", "features", "setting"),
    [
        (pod(hostUsers=False), RuntimeFeatures(), "hostUsers: false:"),
        (
            pod(hostUsers=False, hostNetwork=True),
            RuntimeFeatures(has_user_namespaces=True),
            "with hostNetwork",
        ),
        (pod(securityContext={"supplementalGroupsPolicy": "Strict"}), RuntimeFeatures(), "Strict"),
    ],
)
def test_settings_that_the_runtime_would_ignore_are_named(
    target: Pod, features: RuntimeFeatures, setting: str
) -> None:
    with pytest.raises(PodConfigError, match=setting):
        verify_security_settings_supported(target, features)
