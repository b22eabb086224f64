"""The guides on nodes and on networking work as they are written, on blank machines.

They reach no mirror and no registry: a release stands in for the packages, and `web:1` for nginx.
"""

from __future__ import annotations

import shutil
from typing import TYPE_CHECKING

import pytest
from tests.support.installation.cluster import fetch, wait_for
from tests.support.installation.machines import Lab
from tests.support.installation.root_shell import RootShell
from tests.support.manual.guide import Guide
from tests.support.nodes.images import Image
from tests.support.tools import require

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.installation.release import Release

pytestmark = [pytest.mark.slow, pytest.mark.requires("root"), pytest.mark.timeout(3_600)]

WAIT_S_MAX = 120
WEB = ["sh", "-c", "trap exit TERM; echo web > index.html; httpd; sleep 9999 & wait"]
POD_WITH_CLAIM = """
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: web}
spec:
  containers:
    - name: web
      image: web:1
      resources: {limits: {memory: 64Mi}}
      volumeMounts: [{name: data, mountPath: /data}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
"""


def add_machine(lab: Lab, source: str, *, reason: str) -> RootShell:  # noqa: ARG001 - for readers
    shell = RootShell(lab.add())
    shell.run(f"ln -s {source}/bin/decube /media/kubectl /usr/bin; cp /media/busybox /usr/bin")
    shell.run("rm -r /run/systemd/system")  # Without systemd, the agent starts containerd.
    return shell


def start(shell: RootShell, command: str) -> str:
    """Start a command that does not end, and return the command that stops it."""
    pid = shell.run(f"setsid {command} >> log 2>&1 < /dev/null & echo $!")
    return f"kill {pid}; tail --pid={pid} -f /dev/null"


def expect(shell: RootShell, command: str, text: str = "") -> str:
    return wait_for(shell.machine, command, text, WAIT_S_MAX)


def start_one_machine(guide: Guide, server: RootShell) -> str:
    """Return the command that stops the server."""
    _packages, check, up = guide.commands("apt-get install containerd")
    server.run(check)
    stop = start(server, up)
    expect(server, "decube get nodes", " Ready")

    _save, create_directory, copy = guide.commands("docker save")
    server.run("cp /media/web.tar .")
    server.run(create_directory.removeprefix("ssh node "))
    server.run(copy.replace("scp", "cp").replace("node:", ""))

    server.run("\n".join(guide.commands("eval")))
    server.run("decube kubeconfig --file ~/.kube/config")  # This shell forgets its variables.
    expect(server, "kubectl get deployment web", "2/2")
    huge_pages = "sed -n /^THP_enabled/p /proc/{}/status"
    assert server.run(huge_pages.format("$(pidof containerd)")) == server.run(huge_pages.format(1))
    fetch(server.machine, server.run("kubectl get service web -o jsonpath={.spec.clusterIP}"))

    _package, *steps, follow = guide.commands("apt-get install busybox-static")
    assert "UTC" in server.run("\n".join([*steps, f"{follow} | head -n 1"]))
    server.run("kubectl delete pod first --now; kubectl delete deployment web")
    return stop


def protect_a_database(networking: Guide, server: RootShell) -> None:
    serve = "trap exit TERM; echo rows > index.html; httpd -p 5432; sleep 9999 & wait"
    server.run(f"kubectl run db --image web:1 --labels app=db --command -- sh -c '{serve}'")
    for name in ("web", "other"):
        server.run(f"kubectl run {name} --image web:1 --labels app={name}")
    server.run("kubectl wait --for condition=Ready pod/db pod/web pod/other --timeout 120s")
    host = server.run("kubectl get pod db -o jsonpath={.status.podIP}")
    query = f"timeout 3 wget -qO- http://{host}:5432/"
    expect(server, f"kubectl exec other -- {query}", "rows")
    networking.run("kubectl create", server)
    expect(server, f"kubectl exec other -- sh -c '{query} || echo blocked'", "blocked")
    expect(server, f"kubectl exec web -- {query}", "rows")
    server.run("kubectl delete networkpolicy/database pod/db pod/web pod/other --now")


def resize_a_pod_and_manage_its_volume(guide: Guide, server: RootShell) -> None:
    server.machine.run("kubectl create namespace shop; kubectl apply -f -", POD_WITH_CLAIM)
    expect(server, "kubectl get pod web", "Running")
    guide.run("kubectl patch pod web", server)
    expect(server, "kubectl get pod web -o jsonpath={.status..resources.limits}", "1Gi")

    name = guide.placeholders["pvc-0a1b2c3d"] = server.run("decube volumes list -o name")
    directory = f"/var/lib/decube/agent/storage/{name}"
    list_volumes, adopt, remove, recreate = guide.commands("decube volumes list")
    server.run(f"kubectl delete pod web; rm -r {directory}")
    server.machine.run("kubectl apply -f -", POD_WITH_CLAIM)
    expect(server, list_volumes, "Missing")
    server.run(recreate)
    expect(server, "kubectl get pod web", "Running")

    retain = '{"spec": {"persistentVolumeReclaimPolicy": "Retain"}}'
    server.run(f"kubectl patch pv {name} -p '{retain}'; kubectl delete pod/web pvc/data")
    expect(server, list_volumes, "Released")
    server.run(adopt)
    expect(server, "kubectl get pvc data -n shop", "Bound")
    server.run("kubectl delete pvc data -n shop")
    expect(server, list_volumes, "Released")
    server.run(f"{remove} --yes")
    expect(server, f"test ! -e {directory}")


def add_and_remove_a_node(guide: Guide, server: RootShell, worker: RootShell) -> None:
    up, create_token = guide.commands("decube up --agent --set")
    start(server, up)
    expect(server, "kubectl get endpointslice kubernetes", server.machine.address)
    printed = expect(server, create_token).strip()
    guide.placeholders["TOKEN"] = printed.split()[-1]
    assert guide.commands("decube agent --server") == [printed]
    stop_agent = start(worker, printed)
    expect(server, f"kubectl get node {worker.machine.name}", " Ready")

    retire, reset = guide.commands("decube nodes retire")
    guide.run("kubectl taint", server)
    server.run(retire)
    worker.run(stop_agent)
    worker.run(f"{reset} --yes")
    assert worker.machine.name not in server.run("kubectl get nodes").split()


def use_the_simulated_runtime(guide: Guide, shell: RootShell) -> None:
    up, runtime, agent = guide.commands("decube up --orchestrator")
    start(shell, up)
    start(shell, runtime)
    expect(shell, "decube health && test -S /run/simulated.sock")
    start(shell, agent)
    expect(shell, "decube get nodes", " Ready")


def test_the_guide_on_nodes(release: Release, tmp_path: Path) -> None:
    with Lab(tmp_path / "lab") as lab, Guide("nodes.md", tmp_path) as guide:
        source = release.share(lab)
        for tool in ("busybox", "kubectl"):
            shutil.copy(require(tool), lab.media / tool)
        archive = Image(settings={"Cmd": WEB}).archive("docker.io/library/web:1")
        (lab.media / "web.tar").write_bytes(archive)
        server = add_machine(lab, source, reason="root starts the server")
        worker = add_machine(lab, source, reason="root starts the agent")
        guide.placeholders = {
            "nginx": "web:1",
            "10.0.0.1": server.machine.address,
            "worker-1": worker.machine.name,
        }
        stop_server = start_one_machine(guide, server)
        with Guide("networking.md", tmp_path) as networking:
            protect_a_database(networking, server)
        resize_a_pod_and_manage_its_volume(guide, server)
        server.run(stop_server)
        add_and_remove_a_node(guide, server, worker)
        use_the_simulated_runtime(guide, worker)
