"""What the manifests of usual charts ask of a node works as on Kubernetes."""

from __future__ import annotations

import json
import os
import pty
import subprocess
from base64 import b64decode
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
import yaml
from tests.support.nodes.agent import Agent, Cluster
from tests.support.nodes.containerd import IMAGE, Containerd, memory_limits_mib, pod_cgroups
from tests.support.nodes.images import Image
from tests.support.tools import require
from tests.support.waiting import wait_until

from decube.agent.mounts import mount_points_below
from decube.kube.kinds import PODS

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

Object = dict[str, Any]
WAIT = "trap 'exit 0' TERM; sleep 1000 & wait"
"""Ends at once when it is asked to."""


@pytest.fixture(scope="module")
def shared(containerd: Containerd, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with containerd.network.entered(), Cluster(tmp_path_factory.mktemp("cluster")) as running:
        running.ensure_started()
        agent = Agent(running, containerd, "one", "127.0.0.1")
        running.agents.append(agent)
        agent.start()
        yield running
        agent.stop()


@pytest.fixture
def cluster(shared: Cluster, containerd: Containerd) -> Iterator[Cluster]:
    yield shared
    shared.delete_pods(*shared.objects.list(PODS))
    wait_until(lambda: not containerd.pods(), "nothing is left of the pods")


def container(script: str, name: str = "main", **more: object) -> Object:
    return {"name": name, "image": IMAGE, "command": ["sh", "-c", script], **more}


def create(cluster: Cluster, kind: str, name: str, version: str = "v1", **more: object) -> None:
    item = {"apiVersion": version, "kind": kind, "metadata": {"name": name}, **more}
    cluster.objects.apply(item)


def wait_for_main(cluster: Cluster, holds: Callable[[Object], object], what: str) -> None:
    cluster.wait_for_status(
        "web", lambda status: any(map(holds, status.get("containerStatuses", ()))), what
    )


def main_of(cluster: Cluster) -> Object:
    found: Object = cluster.pod("web")["status"].get("containerStatuses", [{"state": {}}])[0]
    return found


def test_a_user_who_is_not_root_can_use_all_volumes(cluster: Cluster) -> None:
    """Claims, parts of volumes and Secrets with a strict mode belonged to root alone."""
    create(cluster, "Secret", "keys", stringData={"key": "value"})
    create(cluster, "ConfigMap", "site", data={"page": "text"})
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
    create(cluster, "PersistentVolumeClaim", "data", spec=claim)
    volumes = [
        {"name": "data", "persistentVolumeClaim": {"claimName": "data"}},
        {"name": "empty", "emptyDir": {}},
        {"name": "keys", "secret": {"secretName": "keys", "defaultMode": 0o400}},
        {"name": "site", "configMap": {"name": "site"}},
    ]
    mounts = [
        {"name": "data", "mountPath": "/data"},
        {"name": "empty", "mountPath": "/cache", "subPath": "app/cache"},
        {"name": "site", "mountPath": "/site"},
        {"name": "keys", "mountPath": "/site/keys"},
    ]
    script = (
        "touch /data/a /cache/a; stat -c %g /data/a /cache/a; cat /site/page /site/keys/key; "
        "echo; grep ' /site ' /proc/mounts | grep -c ' ro,'; test $CPUS -gt 0"
    )
    cpus = {"name": "CPUS", "valueFrom": {"resourceFieldRef": {"resource": "limits.cpu"}}}
    cluster.run_pod(
        "web",
        containers=[container(script, volumeMounts=mounts, env=[cpus])],
        volumes=volumes,
        securityContext={"runAsUser": 1001, "fsGroup": 2002, "runAsNonRoot": True},
        restartPolicy="Never",
    )
    wait_for_main(cluster, lambda main: "terminated" in main["state"], "the container has ended")
    assert cluster.logs("web").split() == ["2002", "2002", "textvalue", "1"]
    assert main_of(cluster)["state"]["terminated"]["exitCode"] == 0


def test_secrets_are_in_memory_and_follow_their_objects(cluster: Cluster) -> None:
    """They were on the node's disk, and a change took up to a minute."""
    create(cluster, "Secret", "login", stringData={"word": "old"})
    bundle = {"signerName": "example.com/a", "labelSelector": {}, "optional": True, "path": "ca"}
    later = {"name": "later", "optional": True}
    sources = [{"configMap": later}, {"clusterTrustBundle": bundle}]
    volumes = [
        {"name": "login", "secret": {"secretName": "login"}},
        {"name": "mixed", "projected": {"sources": sources}},
    ]
    mounts = [{"name": name, "mountPath": f"/{name}"} for name in ("login", "mixed")]
    mounts.append({"name": "login", "mountPath": "/first", "subPath": "word"})
    script = (
        "until grep -q new /login/word && [ -e /mixed/key ] && [ -s /mixed/ca ]; "
        "do sleep 0.1; done; stat -f -c %T /login /mixed; cat /first /mixed/ca"
    )
    main = container(script, volumeMounts=mounts)
    cluster.run_pod("web", containers=[main], volumes=volumes, restartPolicy="Never")
    cluster.wait_for_ready_pods("web")
    create(cluster, "Secret", "login", stringData={"word": "new"})
    create(cluster, "ConfigMap", "later", data={"key": "value"})
    kubeconfig = yaml.safe_load(cluster.kubeconfig.read_text())
    ca = b64decode(kubeconfig["clusters"][0]["cluster"]["certificate-authority-data"]).decode()
    spec = {"signerName": "example.com/a", "trustBundle": ca}
    create(cluster, "ClusterTrustBundle", "example.com:a:1", "certificates.k8s.io/v1", spec=spec)
    cluster.wait_for_phase("web", "Succeeded")
    assert cluster.logs("web") == f"tmpfs\ntmpfs\nold{ca}"
    data = cluster.agents[0].directory / "data"
    wait_until(lambda: not mount_points_below(data), "a finished pod has no mounts")


def test_a_container_is_resized_in_place(cluster: Cluster) -> None:
    def with_memory(memory: str) -> list[Object]:
        return [container(WAIT, resources={"limits": {"memory": memory}})]

    cluster.run_pod("web", containers=with_memory("32Mi"))
    cluster.wait_for_ready_pods("web")
    patch = json.dumps({"spec": {"containers": with_memory("48Mi")}})
    cluster.kubectl("patch", "pod", "web", "--subresource=resize", "-p", patch)
    wait_for_main(
        cluster, lambda main: main["resources"]["limits"] == {"memory": "48Mi"}, "it grew"
    )
    assert memory_limits_mib(cluster.pod("web")) == (48, 48)
    assert main_of(cluster)["restartCount"] == 0


def test_changes_of_a_running_pod_reach_it(cluster: Cluster, containerd: Containerd) -> None:
    """Its files kept the first labels, and its container the first image."""
    items = [{"path": "labels", "fieldRef": {"fieldPath": "metadata.labels"}}]
    main = container(WAIT, volumeMounts=[{"name": "own", "mountPath": "/own"}])
    cluster.run_pod(
        "web",
        containers=[main],
        volumes=[{"name": "own", "downwardAPI": {"items": items}}],
        readinessGates=[{"conditionType": "example.com/open"}],
    )
    cluster.kubectl("wait", "--for=condition=ContainersReady", "pod/web", "--timeout=30s")
    gate = {"status": {"conditions": [{"type": "example.com/open", "status": "True"}]}}
    cluster.kubectl("patch", "pod", "web", "--subresource=status", "-p", json.dumps(gate))
    cluster.wait_for_ready_pods("web")
    cluster.kubectl("label", "pod", "web", "role=leader")
    read = ("exec", "web", "--", "cat", "/own/labels")
    wait_until(lambda: 'role="leader"' in cluster.kubectl(*read), "the new label")
    containerd.add(Image(("VERSION=2",)), "localhost/busybox:2")
    cluster.kubectl("set", "image", "pod/web", "main=localhost/busybox:2")
    wait_for_main(cluster, lambda main: main["restartCount"] == 1 and main["ready"], "a restart")
    assert "VERSION=2" in cluster.kubectl("exec", "web", "--", "env")


def test_hooks_run_before_every_stop(cluster: Cluster, tmp_path: Path) -> None:
    """Not those of sidecars, nor after a failed probe. A deleted pod stayed `Running`."""

    def hooked(name: str, **more: object) -> Object:
        hook = {"preStop": {"exec": {"command": ["sh", "-c", f"echo {name} >> /out/stops"]}}}
        mounts = [{"name": "out", "mountPath": "/out"}]
        return container(WAIT, name, lifecycle=hook, volumeMounts=mounts, **more)

    probe = {
        "exec": {"command": ["test", "-f", "$(FILE)"]},
        "failureThreshold": 1,
        "periodSeconds": 1,
    }
    file = [{"name": "FILE", "value": "/out/stops"}]
    cluster.run_pod(
        "web",
        containers=[hooked("main", livenessProbe={**probe, "timeoutSeconds": 20}, env=file)],
        initContainers=[hooked("side", restartPolicy="Always")],
        volumes=[{"name": "out", "hostPath": {"path": str(tmp_path)}}],
        terminationGracePeriodSeconds=20,
    )
    wait_for_main(cluster, lambda main: main["restartCount"] and main["ready"], "a restart")
    cluster.kubectl("patch", "pod", "web", "-p", '{"metadata": {"finalizers": ["a.example/b"]}}')
    cluster.kubectl("delete", "pod", "web", "--wait=false")
    cluster.wait_for_status("web", lambda status: status["phase"] != "Running", "the last phase")
    cluster.kubectl("patch", "pod", "web", "-p", '{"metadata": {"finalizers": null}}')
    assert sorted((tmp_path / "stops").read_text().split()) == ["main", "main", "side"]


def test_a_second_deletion_shortens_the_grace_period(cluster: Cluster) -> None:
    cluster.run_pod("web", terminationGracePeriodSeconds=1000)
    cluster.wait_for_ready_pods("web")
    cluster.kubectl("delete", "pod", "web", "--wait=false")
    cluster.wait_for_event("web", "Killing")
    cluster.kubectl("delete", "pod", "web", "--grace-period=1", "--timeout=30s")


def test_a_pod_never_runs_without_the_isolation_that_it_wants(cluster: Cluster) -> None:
    """`runtimeClassName` and `hostUsers` were ignored."""
    create(cluster, "RuntimeClass", "strict", "node.k8s.io/v1", handler="absent")
    cluster.run_pod("strict", runtimeClassName="strict")
    cluster.run_pod("web", hostUsers=False)
    cluster.wait_for_event("strict", '"absent"')
    wait_for_main(cluster, lambda main: "does not support hostUsers" in str(main), "an error")


def test_the_containers_of_a_pod_share_its_limits(cluster: Cluster) -> None:
    """Each container had the pod's limit for itself."""
    cluster.run_pod("shared", resources={"limits": {"memory": "48Mi"}})
    cluster.wait_for_ready_pods("shared")
    (cgroup,) = pod_cgroups(cluster.pod("shared"), "memory")
    limit = next(
        file for name in ("max", "limit_in_bytes") for file in cgroup.glob(f"memory.{name}")
    )
    assert int(limit.read_text()) == 48 << 20
    assert len(list(cgroup.glob("*/cgroup.procs"))) == 2  # the sandbox and the container
    pod = cluster.pod("shared")
    cluster.delete_pods("shared")
    assert not pod_cgroups(pod, "*")


def test_a_pod_deleted_while_its_sandbox_starts_leaves_no_cgroup(cluster: Cluster) -> None:
    """The agent cancelled the start, and tried to remove the cgroup while the runtime used it."""
    cluster.run_pod("brief")
    pod = cluster.pod("brief")
    wait_until(lambda: pod_cgroups(pod, "memory"), "its sandbox is starting")
    cluster.delete_pods("brief")
    assert not pod_cgroups(pod, "*")


def test_a_ready_pod_stays_ready_when_its_agent_restarts(cluster: Cluster) -> None:
    """Services lost all pods of the node until their probes had run again."""
    probe = {"exec": {"command": ["sh", "-c", "echo >> /tmp/asked; test ! -f /tmp/bad"]}}
    probe |= {"periodSeconds": 1, "failureThreshold": 1000}  # type: ignore[dict-item]
    cluster.run_pod("web", containers=[container(WAIT, readinessProbe=probe)])
    cluster.wait_for_ready_pods("web")
    cluster.kubectl("exec", "web", "--", "touch", "/tmp/bad")  # noqa: S108 - in the container
    cluster.agents[0].stop()
    cluster.agents[0].start()
    count = ("exec", "web", "--", "sh", "-c", "wc -l < /tmp/asked")
    before = int(cluster.kubectl(*count))
    wait_until(lambda: int(cluster.kubectl(*count)) > before, "the next probe")
    assert main_of(cluster)["ready"]


def test_the_previous_log_is_that_of_the_last_crash(cluster: Cluster) -> None:
    """It was that of the crash before."""
    mounts = [{"name": "runs", "mountPath": "/runs"}]
    main = container("echo >> /runs/all; wc -l < /runs/all; exit 1", volumeMounts=mounts)
    cluster.run_pod("web", containers=[main], volumes=[{"name": "runs", "emptyDir": {}}])

    def is_last() -> bool:
        status = main_of(cluster)
        if "CrashLoopBackOff" not in str(status["state"]):
            return False
        return int(cluster.kubectl("logs", "web", "--previous")) == status["restartCount"] + 1

    wait_for_main(cluster, lambda main: "CrashLoopBackOff" in str(main["state"]), "a back-off")
    wait_until(is_last, "the log of the last run")


def test_logs_are_followed_and_commands_have_terminals(cluster: Cluster) -> None:
    """The agent followed a silent log forever after its client had gone."""
    cluster.run_pod("web", containers=[container(f"echo one; {WAIT}")])
    cluster.wait_for_ready_pods("web")
    kubectl, environment = require("kubectl"), cluster.client_environment()
    files = Path(f"/proc/{cluster.agents[0].pid}/fd")

    def has_log_open() -> bool:
        return any(
            os.path.realpath(descriptor).endswith("/0.log") for descriptor in files.iterdir()
        )

    follow = [kubectl, "logs", "-f", "web"]
    with subprocess.Popen(follow, stdout=subprocess.PIPE, env=environment, text=True) as client:
        try:
            assert client.stdout is not None
            assert client.stdout.readline() == "one\n"
            ours, theirs = pty.openpty()
            script = "test -t 0 && echo terminal > /proc/1/fd/1"
            command = [kubectl, "exec", "-it", "web", "--", "sh", "-c", script]
            subprocess.run(command, stdin=theirs, stdout=theirs, env=environment, check=True)
            os.close(ours)
            os.close(theirs)
            assert client.stdout.readline() == "terminal\n"
            assert has_log_open()
        finally:
            client.kill()
    wait_until(lambda: not has_log_open(), "the agent has closed the log")


def test_a_container_restarts_while_the_server_is_down(cluster: Cluster, tmp_path: Path) -> None:
    """One with variables of a ConfigMap stayed down."""
    create(cluster, "ConfigMap", "words", data={"WORD": "hello"})
    script = "echo $WORD >> /out/starts; until rm /out/end 2> /dev/null; do sleep 0.1; done"
    main = container(
        script,
        envFrom=[{"configMapRef": {"name": "words"}}],
        volumeMounts=[{"name": "out", "mountPath": "/out"}],
    )
    volumes = [{"name": "out", "hostPath": {"path": str(tmp_path)}}]
    cluster.run_pod("web", containers=[main], volumes=volumes)
    cluster.wait_for_ready_pods("web")
    starts = tmp_path / "starts"
    cluster.kill()
    try:
        (tmp_path / "end").touch()
        wait_until(lambda: starts.exists() and starts.read_text() == "hello\n" * 2, "a restart")
    finally:
        cluster.ensure_started()
