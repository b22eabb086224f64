"""An installation shares its machine with Docker's containerd, Podman's files and greedy pods."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.support.installation import workloads
from tests.support.installation.cluster import (
    IMAGE,
    fetch,
    import_image,
    install,
    join,
    wait_for,
    wait_until_healthy,
)
from tests.support.installation.machines import Lab
from tests.support.installation.upgrades import derive_release, upgrade
from tests.support.nodes.podman import PODMAN_FILE, podman_network

from decube.cri.containerd_config import ContainerdVersion, render_config
from decube.installation.layout import Layout

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.installation.machines import Machine
    from tests.support.installation.release import Release

pytestmark = [pytest.mark.slow, pytest.mark.requires("root"), pytest.mark.timeout(1800)]

OTHERS_FILES = "cd /etc; grep -r '' cni containerd; ls /var/lib/containerd"
ONLY_FRIENDS = """
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: only-friends}
spec:
  podSelector: {matchLabels: {app: web}}
  ingress: [{from: [{podSelector: {matchLabels: {app: friend}}}]}]
"""
FILLS_A_VOLUME = f"""
apiVersion: v1
kind: Pod
metadata: {{name: fill}}
spec:
  tolerations: [{{operator: Exists}}]
  volumes: [{{name: data, emptyDir: {{medium: Memory}}}}]
  containers:
    - name: main
      image: {IMAGE}
      volumeMounts: [{{name: data, mountPath: /data}}]
      command: [sh, -c]
      args: ['dd if=/dev/zero of=/data/a bs=1M count=420; dd if=/dev/zero bs=60M | sleep 999']
"""
SYSTEMD_DRIVER = """
[plugins."io.containerd.cri.v1.runtime".containerd.runtimes]
  runc = {runtime_type = "io.containerd.runc.v2", options = {SystemdCgroup = true}}
"""
CGROUPS_OF_A_JOB = """
import asyncio, pathlib
from decube.cri.client import ContainerRuntime
from decube.cri.containerd_paths import OWN_PATHS
from decube.cri.types import SandboxConfig

async def main():
    runtime, logs = ContainerRuntime(OWN_PATHS.socket), pathlib.Path("/tmp")
    job = SandboxConfig(namespace="a", name="a", uid="1", log_directory=logs)
    sandbox = await runtime.run_sandbox(job)
    print(*pathlib.Path("/sys/fs/cgroup").rglob(f"*{sandbox}*"))
    await runtime.remove_sandbox(sandbox)
    await runtime.close()

asyncio.run(main())
"""


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[Lab]:
    with Lab(tmp_path) as lab:
        yield lab


def start_docker_and_podman(machine: Machine, source: str) -> None:
    """Set a machine up as their packages do, and run a container in Docker's containerd."""
    machine.run(f"mkdir -p /etc/cni/net.d; cat > /etc/cni/net.d/{PODMAN_FILE}", podman_network())
    machine.run(f"""
        mkdir /etc/containerd; echo 'disabled_plugins = ["cri"]' > /etc/containerd/config.toml
        printf '%s\\n' [Service] Type=notify KillMode=process Delegate=yes \\
            ExecStart={source}/libexec/containerd [Install] WantedBy=multi-user.target \\
            > /lib/systemd/system/containerd.service
        systemctl enable --now containerd
        {source}/libexec/ip link add docker0 up type bridge
        {source}/libexec/ip address add 172.17.0.1/16 dev docker0
        cp -a /media/shell /srv/shell
        {source}/libexec/ctr -n moby run --detach --null-io --rootfs /srv/shell db /bin/sleep 9999
    """)


def state_of_docker(machine: Machine, source: str) -> str:
    return machine.run(f"""
        systemctl show --property=MainPID,ActiveState containerd
        {source}/libexec/ctr -n moby tasks list; {source}/libexec/ctr namespaces list
        {source}/libexec/ip -4 -brief address show docker0; {OTHERS_FILES}
    """)


def start_pod(server: Machine, name: str, node: Machine, script: str, **spec: object) -> None:
    container = {"name": "main", "image": IMAGE, "command": ["sh", "-c", script]}
    spec |= {"containers": [container], "nodeName": node.name, "terminationGracePeriodSeconds": 1}
    metadata = {"name": name, "labels": {"app": name}}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
    workloads.apply(server, json.dumps(pod))


def container_ids(server: Machine) -> list[str]:
    pods = json.loads(server.run("decube get pods -o json"))["items"]
    return [item["containerID"] for pod in pods for item in pod["status"]["containerStatuses"]]


def test_an_application_runs_beside_docker_and_podman(lab: Lab, release: Release) -> None:
    source, server, worker = release.share(lab), lab.add(), lab.add()
    import_image(lab)
    for machine in (server, worker):
        start_docker_and_podman(machine, source)
    before = [state_of_docker(machine, source) for machine in (server, worker)]
    assert all("RUNNING" in state for state in before)

    install(server, source)
    import_image(lab, server)
    workloads.apply(server, workloads.WEB)
    wait_for(server, "decube get deployment web", "3/3")
    join(worker, source, server, "node")
    import_image(lab, worker)
    assert "web-" in workloads.fetch_service(server, "web", worker)

    workloads.apply(server, ONLY_FRIENDS)
    request = "printf 'GET / HTTP/1.0\\n\\n' | timeout 3 nc web 80 | grep web- || echo blocked"
    for name in ("friend", "stranger"):
        start_pod(server, name, worker, f"while :; do {request}; sleep 1; done 2>/dev/null")
    wait_for(server, "decube logs friend | tail -n 1", "web-")
    wait_for(server, "decube logs stranger | tail -n 2 | grep -c blocked", "2")
    assert "all ready" in server.run("decube doctor cluster/nodes network machine/containers")
    assert [state_of_docker(machine, source) for machine in (server, worker)] == before

    ids = container_ids(server)
    server.run("systemctl stop containerd; decube health; systemctl start containerd")
    assert container_ids(server) == ids
    worker.run("decube uninstall --purge --yes")
    assert state_of_docker(worker, source) == before[1]


def test_an_earlier_installation_keeps_its_containers_and_images(
    lab: Lab, release: Release
) -> None:
    """Its containerd has the machine's paths, because its configuration names none."""
    source, machine = release.share(lab), lab.add()
    plugins = [Layout().current_release / "libexec/cni"]
    config = render_config(ContainerdVersion(2, 1), plugins, is_restricted=True, has_overlay=True)
    machine.run("mkdir /etc/decube; cat > /etc/decube/containerd.toml", config)
    install(machine, source)
    import_image(lab, machine)
    workloads.apply(machine, workloads.DATABASE)
    workloads.fetch_service(machine, "db")
    ids = container_ids(machine)

    assert upgrade(machine, derive_release(release, lab.media, 1))["outcome"] == "succeeded"
    assert container_ids(machine) == ids
    machine.cut_power()
    machine.boot()
    wait_until_healthy([machine])
    assert workloads.fetch_service(machine, "db").count("started") == 2
    assert IMAGE in machine.run(f"{source}/libexec/ctr -n k8s.io images list")

    machine.run("""
        printf '%s\\n' [Service] ExecStart=true [Install] WantedBy=multi-user.target \\
            > /lib/systemd/system/containerd.service
        systemctl enable containerd
    """)
    assert "move that file away" in machine.attempt("decube doctor machine/containers").stdout
    machine.run("decube uninstall --purge --yes; test -d /var/lib/containerd/tmpmounts")


@pytest.mark.parametrize("driver", ["cgroupfs", "systemd"])
def test_greedy_pods_leave_the_server_its_reservation(
    lab: Lab, release: Release, driver: str
) -> None:
    """The machine seems to have 1 GiB, and its pods already use more than they will be left."""
    source, machine = release.share(lab), lab.add()
    machine.run("""
        sed 's/^MemTotal:.*/MemTotal: 1048576 kB/' /proc/meminfo > /run/meminfo
        mount --bind /run/meminfo /proc/meminfo
        mkdir /etc/decube; echo DECUBE_SYSTEM_RESERVED=memory=0 > /etc/decube/environment
    """)
    install(machine, source)
    if driver == "systemd":
        machine.run("cat >> /etc/decube/containerd.toml", SYSTEMD_DRIVER)
        machine.run("systemctl restart decube-containerd decube-agent")
    import_image(lab, machine)
    hold = "dd if=/dev/zero bs=600M count=1 | (head -c 1; echo holding; sleep 9999)"
    start_pod(machine, "large", machine, hold)
    wait_for(machine, "decube logs large", "holding")
    ids, server_pid = container_ids(machine), machine.run("systemctl show -p MainPID decube")

    machine.run("echo DECUBE_MAX_PODS=20 > /etc/decube/environment; systemctl restart decube-agent")
    wait_for(machine, "decube get nodes -o json", "PodsUseReservedMemory")
    (node,) = json.loads(machine.run("decube get nodes -o json"))["items"]
    assert node["status"]["allocatable"].items() >= {"memory": "438Mi", "pods": "20"}.items()
    assert container_ids(machine) == ids
    machine.run("decube delete pod large")
    wait_for(machine, "decube get nodes -o json", '"ReservationEnforced"')

    machine.run("systemctl daemon-reload")
    start_pod(machine, "web", machine, "mkdir /www; touch /www/index.html; exec httpd -f -h /www")
    start_pod(machine, "spin", machine, "for i in 1 2 3 4; do yes >/dev/null & done; wait")
    start_pod(
        machine,
        "eat",
        machine,
        "exec dd if=/dev/zero of=/dev/null bs=600M count=1",
        restartPolicy="Never",
    )
    wait_for(machine, "decube get pod eat -o json", "OOMKilled")
    machine.run("decube health; decube delete pod spin")
    workloads.apply(machine, FILLS_A_VOLUME)
    wait_for(machine, "decube get pod fill -o json", "low on resource: memory")
    fetch(machine, json.loads(machine.run("decube get pod web -o json"))["status"]["podIP"])
    assert machine.run("systemctl show -p MainPID decube") == server_pid
    of_job = machine.run(f"{source}/python/bin/python3.15 -I -", CGROUPS_OF_A_JOB)
    assert "/sys/fs/cgroup" in of_job
    assert "/decube" not in of_job, "a job would take the memory of the pods"
