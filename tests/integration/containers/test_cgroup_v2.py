"""The whole agent as a service of systemd on cgroup v2, with a release's containerd.

One emulated machine serves all tests. Its default runtime handler has the systemd cgroup driver,
and the RuntimeClass `cgroupfs` has the other.
"""

from __future__ import annotations

import os
import shlex
from typing import TYPE_CHECKING, Any, NamedTuple

import pytest
from tests.support.nodes.agent import Cluster, is_ready
from tests.support.nodes.containerd import IMAGE, release_program_directories
from tests.support.nodes.emulated_machine import (
    EMULATED_WAIT_S_MAX,
    HOST_ADDRESS,
    EmulatedMachine,
    emulated_machine,
)
from tests.support.nodes.images import Image
from tests.support.tools import require
from tests.support.waiting import wait_until
from tools.servers import DECUBE

from decube.cri.containerd_config import ContainerdVersion, render_config
from decube.kube.kinds import NODES, PODS
from decube.kube.quantities import parse_quantity

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

pytestmark = [pytest.mark.slow, pytest.mark.timeout(3600)]
HANDLERS = """
[plugins."io.containerd.cri.v1.runtime".containerd.runtimes]
  runc = {runtime_type = "io.containerd.runc.v2", options = {SystemdCgroup = true}}
  cgroupfs = {runtime_type = "io.containerd.runc.v2", options = {SystemdCgroup = false}}
"""
PROFILE = "profile tested flags=(attach_disconnected) { file, signal, unix, network, }"
LIMITS = {"memory": "96Mi", "cpu": "900m", "hugepages-2Mi": "4Mi"}
RESERVED_MIB = 1400


class Node(NamedTuple):
    """The machine, and the server on the host."""

    machine: EmulatedMachine
    cluster: Cluster

    def wait_for_status(self, name: str, holds: Callable[[Any], object]) -> None:
        """Wait for a status of a pod."""
        try:
            wait_until(lambda: holds(self.cluster.pod(name)["status"]), name, EMULATED_WAIT_S_MAX)
        except AssertionError as error:
            raise AssertionError(self.cluster.kubectl("describe", "pod", name)) from error

    def wait_for_log(self, name: str, last_line: str) -> list[str]:
        """Wait until a pod is ready and has printed a line, and return its log."""
        self.wait_for_status(name, is_ready)
        wait_until(lambda: last_line in self.cluster.logs(name), last_line, EMULATED_WAIT_S_MAX)
        return self.cluster.logs(name).splitlines()

    def read_pod_cgroup(self, name: str, *files: str) -> list[str]:
        """Return the lines of files in a pod's cgroup."""
        uid = self.cluster.pod(name)["metadata"]["uid"].replace("-", "?")
        script = f"cd /sys/fs/cgroup/decube*/*pod{uid}*; cat {' '.join(files)}"
        return self.machine.run(script).splitlines()


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    directory = tmp_path_factory.mktemp("emulated")
    programs = release_program_directories()
    with (
        emulated_machine(directory / "machine") as machine,
        machine.network.entered(),
        Cluster(directory, HOST_ADDRESS) as cluster,
    ):
        cluster.ensure_started()
        prepare_kernel(machine)
        start_containerd(machine, programs)
        (machine.shared / "images").mkdir()
        (machine.shared / "images/busybox.tar").write_bytes(Image().archive(IMAGE))
        log = machine.start_service(
            "agent",
            *("env", f"PATH={search_path(programs)}", DECUBE, "agent"),
            *("--server", cluster.kubernetes_address, "--token", cluster.node_token()),
            *("--images-dir", machine.shared / "images"),
            *("--system-reserved", f"memory={RESERVED_MIB}Mi,cpu=750m"),
        )
        wait_until(lambda: "ready for pods" in log.read_text(), str(log), EMULATED_WAIT_S_MAX)
        create_pods(cluster)
        yield Node(machine, cluster)


def prepare_kernel(machine: EmulatedMachine) -> None:
    """Set huge pages aside, and enable AppArmor with the profile `tested`."""
    parser = next(require("Debian kernel").resolve().glob("apparmor/**/apparmor_parser"))
    machine.run(
        f"echo 4 > /proc/sys/vm/nr_hugepages; cp {parser} /sbin\n"
        f"echo {shlex.quote(PROFILE)} | apparmor_parser"
    )


def search_path(programs: tuple[Path, ...]) -> str:
    return os.pathsep.join([*map(str, programs), os.environ["PATH"]])


def start_containerd(machine: EmulatedMachine, programs: tuple[Path, ...]) -> None:
    settings = machine.shared / "containerd.toml"
    plugins = [require("CNI plugins")]
    usual = render_config(ContainerdVersion(2, 1), plugins, is_restricted=False, has_overlay=True)
    settings.write_text(usual + HANDLERS)
    command = ("env", f"PATH={search_path(programs)}", "containerd", "--config", settings)
    log = machine.start_service("containerd", *command)
    wait_until(lambda: "successfully booted" in log.read_text(), str(log), EMULATED_WAIT_S_MAX)


def create_pods(cluster: Cluster) -> None:
    """Create a pod with each driver. Both print what tests want to know, and `done`."""
    header = {"apiVersion": "node.k8s.io/v1", "kind": "RuntimeClass"}
    cluster.objects.apply({**header, "metadata": {"name": "cgroupfs"}, "handler": "cgroupfs"})
    lookup = "until nslookup kubernetes.default.svc.cluster.local; do sleep 1; done"
    script = f"cat /proc/self/attr/current; grep /huge /proc/mounts; {lookup}; echo done"
    pod = pod_manifest("systemd", f"{script}; exec sleep 9999", {"medium": "HugePages-2Mi"})
    pod["metadata"]["annotations"] = {
        "container.apparmor.security.beta.kubernetes.io/main": "localhost/tested"
    }
    cluster.objects.apply(pod)
    mounted = "/var/run/secrets/kubernetes.io/serviceaccount/token"
    script = (
        f"touch /huge/own; stat -L -c %u /huge/own {mounted}; cat /proc/self/uid_map; echo done"
    )
    pod = pod_manifest("cgroupfs", f"{script}; exec sleep 9999", {})
    pod["spec"] |= {"runtimeClassName": "cgroupfs", "hostUsers": False}
    cluster.objects.apply(pod)


def pod_manifest(name: str, script: str, empty_dir: dict[str, str]) -> dict[str, Any]:
    container = {
        "name": "main",
        "image": IMAGE,
        "command": ["sh", "-c", script],
        "volumeMounts": [{"name": "data", "mountPath": "/huge"}],
    }
    spec = {
        "containers": [container],
        "volumes": [{"name": "data", "emptyDir": empty_dir}],
        "resources": {"limits": LIMITS, "requests": {"cpu": "100m"}},
        "restartPolicy": "Never",
        "terminationGracePeriodSeconds": 1,
    }
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}


def test_the_node_has_its_huge_pages(node: Node) -> None:
    status = node.cluster.objects.get(NODES, "emulated")["status"]
    assert status["capacity"]["hugepages-2Mi"] == status["allocatable"]["hugepages-2Mi"] == "8Mi"


def test_a_pod_has_dns_its_app_armor_profile_and_huge_pages(node: Node) -> None:
    profile, mount, *lookup = node.wait_for_log("systemd", "done")
    assert profile == "tested (enforce)"
    assert "hugetlbfs" in mount
    assert "Address: 10.96.0.1" in lookup


def test_a_pod_with_a_user_namespace_owns_its_volumes(node: Node) -> None:
    words = " ".join(node.wait_for_log("cgroupfs", "done")).split()
    assert int(words.pop(3)) >= 0x7000_0000
    assert words == ["0", "0", "0", "65536", "done"]


@pytest.mark.parametrize("name", ["systemd", "cgroupfs"])
def test_the_cgroup_of_a_pod_keeps_its_limits_when_systemd_reloads(node: Node, name: str) -> None:
    node.wait_for_status(name, is_ready)
    node.machine.run("systemctl daemon-reload")
    found = node.read_pod_cgroup(name, "memory.max", "cpu.max", "cpu.weight", "hugetlb.2MB.max")
    assert found == [str(96 << 20), "90000 100000", "10", str(4 << 20)]


@pytest.mark.parametrize("name", ["systemd", "cgroupfs"])
def test_no_container_swaps_and_all_pods_leave_the_reservation(node: Node, name: str) -> None:
    """The containers have no memory limit of their own, for which the runtime would do that."""
    node.wait_for_status(name, is_ready)
    total_kib = node.cluster.objects.get(NODES, "emulated")["status"]["capacity"]["memory"]
    limit = (parse_quantity(total_kib).value - ((RESERVED_MIB + 8) << 20)) // 4096 * 4096
    expected = [str(limit), "33", "0"]
    files = ("../memory.max", "../cpu.weight", "../memory.swap.max")
    node.machine.run("systemctl daemon-reload")
    wait_until(lambda: node.read_pod_cgroup(name, *files) == expected, name, EMULATED_WAIT_S_MAX)
    container = node.cluster.pod(name)["status"]["containerStatuses"][0]["containerID"][-64:]
    found = node.read_pod_cgroup(name, "memory.swap.max", f"*{container}*/memory.swap.max")
    assert found == ["0", "0"]


def test_a_pod_without_limits_is_killed_before_it_takes_the_reservation(node: Node) -> None:
    eat = ("dd", "if=/dev/zero", "of=/dev/null", "bs=700M", "count=1")
    node.cluster.run_pod("greedy", *eat, restartPolicy="Never")
    node.wait_for_status("greedy", lambda status: status["phase"] in ("Failed", "Succeeded"))
    status = node.cluster.pod("greedy")["status"]
    assert status["phase"] == "Failed"  # By the kernel, or by an eviction just before.
    assert is_ready(node.cluster.pod("systemd")["status"])


def test_usage_is_measured(node: Node) -> None:
    path = "/apis/metrics.k8s.io/v1beta1/namespaces/default/pods"
    wait_until(lambda: '"memory"' in node.cluster.objects.read(path), path, EMULATED_WAIT_S_MAX)


def test_an_oom_kill_ends_the_whole_container(node: Node) -> None:
    """Without `memory.oom.group`, the container ran on without its largest process.

    The pod is that with cgroupfs: before version 253, systemd clears the setting when it reloads.
    """
    node.wait_for_status("cgroupfs", is_ready)
    exhaust = ("dd", "if=/dev/zero", "of=/dev/null", "bs=200M", "count=1")
    node.cluster.kubectl("exec", "cgroupfs", "--", *exhaust, is_ok=False)
    node.wait_for_status("cgroupfs", lambda status: status["phase"] == "Failed")
    (container,) = node.cluster.pod("cgroupfs")["status"]["containerStatuses"]
    assert container["state"]["terminated"]["reason"] == "OOMKilled"


def test_deleted_pods_leave_no_cgroup_unit_or_mount(node: Node) -> None:
    node.cluster.kubectl("delete", "pods", "--all", "--wait=false")
    wait_until(lambda: not node.cluster.objects.list(PODS), "no pods", EMULATED_WAIT_S_MAX)
    leftovers = (
        "find /sys/fs/cgroup/decube* /run/systemd/system -name '*pod*'\n"
        "systemctl list-units --no-legend 'decube-pod*'; sed -n '/decube.*pods/p' /proc/mounts"
    )
    assert not node.machine.run(leftovers)
