"""An agent turns the pods of its node into containers."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import urllib.request
from functools import partial
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.nodes.agent import Agent, Cluster, is_ready
from tests.support.nodes.containerd import IMAGE, Containerd
from tests.support.orchestrator.stateful_set import keep_data_of_two_pods
from tests.support.tools import require
from tests.support.waiting import wait_until

from decube.agent.runtime.dns import host_dns_config
from decube.cri.client import ContainerRuntime
from decube.kube.kinds import ENDPOINTS, EVENTS, NODES, PERSISTENT_VOLUMES, PODS

if TYPE_CHECKING:
    from collections.abc import Iterator

RUNTIMES = ("containerd", "simulated")


@pytest.fixture(scope="module")
def shared(containerd: Containerd, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    directory = tmp_path_factory.mktemp("cluster")
    with containerd.network.entered(), Cluster(directory) as running:
        running.ensure_started()
        yield running


@pytest.fixture(scope="module")
def agent(shared: Cluster, containerd: Containerd) -> Iterator[Agent]:
    running = Agent(shared, containerd, "one", "127.0.0.1")
    running.start()
    yield running
    running.stop()


@pytest.fixture
def cluster(
    shared: Cluster,
    agent: Agent,  # noqa: ARG001 - it runs the pods
    containerd: Containerd,
) -> Iterator[Cluster]:
    yield shared
    shared.delete_pods(*shared.objects.list(PODS))
    wait_until(lambda: not containerd.pods(), "nothing is left of the pods")


def wait_for_event_about(cluster: Cluster, field_path: str) -> None:
    def has_it(events: dict[str, Any]) -> bool:
        return field_path in (event["involvedObject"].get("fieldPath") for event in events.values())

    cluster.objects.wait_for_all(EVENTS, has_it, f"an event about {field_path}")


def has_file(agent: Agent, pattern: str) -> bool:
    return any(agent.directory.glob(pattern))


def test_a_pod_runs_and_goes(cluster: Cluster, containerd: Containerd) -> None:
    cluster.run_pod("web")
    cluster.kubectl("wait", "--for=condition=Ready", "pod/web", "--timeout=30s")
    pod = cluster.pod("web")
    assert pod["status"]["podIP"].startswith("10.244.1.")
    assert "running" in pod["status"]["containerStatuses"][0]["state"]
    cluster.kubectl("delete", "pod", "web", "--timeout=30s")
    wait_until(lambda: not containerd.pods(), "nothing is left")


def test_a_pod_ends_with_its_exit_code(cluster: Cluster) -> None:
    cluster.run_pod("bad", "sh", "-c", "exit 3", restartPolicy="Never")
    cluster.wait_for_phase("bad", "Failed")
    state = cluster.pod("bad")["status"]["containerStatuses"][0]["state"]["terminated"]
    assert (state["exitCode"], state["reason"]) == (3, "Error")


def test_a_sandbox_that_keeps_dying_backs_off(cluster: Cluster, containerd: Containerd) -> None:
    """The agent started one sandbox after the other."""

    async def stop_sandboxes() -> None:
        runtime = ContainerRuntime(containerd.socket)
        for sandbox in await runtime.list_sandboxes({}):
            await runtime.stop_sandbox(sandbox.id)
        await runtime.close()

    def backs_off() -> bool:
        asyncio.run(stop_sandboxes())
        return "Back-off restarting failed pod sandbox" in str(cluster.pod("dying")["status"])

    cluster.run_pod("dying")
    wait_until(backs_off, "the status says why the pod waits")
    cluster.wait_for_event("dying", "failed pod sandbox")
    cluster.wait_for_event("dying", "SandboxChanged")


def test_a_container_that_cannot_start_keeps_two_instances(cluster: Cluster, agent: Agent) -> None:
    """Each attempt left a container, its snapshot and its log until the pod was deleted."""

    async def find_image_id() -> str:
        runtime = ContainerRuntime(agent.containerd.socket)
        found = await runtime.images.find(IMAGE)
        await runtime.close()
        assert found is not None
        return found.id

    for attempt, image in enumerate((IMAGE, asyncio.run(find_image_id()), IMAGE)):
        # Another name of the image ends the backoff.
        cluster.run_pod("typo", containers=[{"name": "main", "image": image, "command": ["/no"]}])
        pattern = f"logs/*_typo_*/main/{attempt}.log"
        wait_until(partial(has_file, agent, pattern), "it has tried to start")
    wait_until(lambda: not has_file(agent, "logs/*_typo_*/main/0.log"), "the oldest is removed")
    assert has_file(agent, "logs/*_typo_*/main/1.log")


def test_a_pod_fails_at_its_deadline(cluster: Cluster) -> None:
    """Jobs with a time limit ran on."""
    cluster.run_pod("late")
    cluster.wait_for_ready_pods("late")
    cluster.kubectl("patch", "pod", "late", "-p", '{"spec":{"activeDeadlineSeconds":1}}')
    cluster.wait_for_phase("late", "Failed")
    assert cluster.pod("late")["status"]["reason"] == "DeadlineExceeded"
    cluster.wait_for_status(
        "late",
        lambda status: "terminated" in status["containerStatuses"][0]["state"],
        "the container has ended",
    )


def test_a_deleted_pod_has_a_status_until_and_after_its_end(
    cluster: Cluster, containerd: Containerd
) -> None:
    """It stayed ready, and then lost its exit code while a finalizer kept it."""
    script = "cd /tmp; trap 'rm ok' TERM; touch ok; "
    script += "until [ -e end ]; do sleep 0.1; done; exit 7"
    probe = {
        "exec": {"command": ["sh", "-c", "cd /tmp; cat ok"]},
        "periodSeconds": 1,
        "failureThreshold": 1,
    }
    main = {
        "name": "main",
        "image": IMAGE,
        "command": ["sh", "-c", script],
        "readinessProbe": probe,
    }
    cluster.run_pod("web", containers=[main], terminationGracePeriodSeconds=600)
    cluster.wait_for_ready_pods("web")
    cluster.kubectl("patch", "pod", "web", "-p", '{"metadata":{"finalizers":["example.com/a"]}}')
    cluster.kubectl("delete", "pod", "web", "--wait=false")
    cluster.wait_for_status("web", lambda status: not is_ready(status), "it is not ready")
    cluster.kubectl("exec", "web", "--", "sh", "-c", "(sleep 0.5; touch /tmp/end) >&- 2>&- &")
    final = cluster.wait_for_phase("web", "Failed")
    assert final["containerStatuses"][0]["state"]["terminated"]["exitCode"] == 7
    wait_until(lambda: not containerd.pods(), "the runtime has forgotten it")
    cluster.objects.wait_for(
        PODS, "web", lambda pod: not pod["metadata"].get("deletionGracePeriodSeconds"), "its end"
    )
    assert cluster.pod("web")["status"] == final
    cluster.kubectl("patch", "pod", "web", "-p", '{"metadata":{"finalizers":null}}')


def test_all_containers_restart_and_read_an_env_file(cluster: Cluster) -> None:
    """The sidecar also shows that its startup probe is awaited, which it was not."""

    def container(name: str, script: str, **fields: object) -> dict[str, Any]:
        mounts = [{"name": "data", "mountPath": "/data"}]
        command = ["sh", "-c", f"cd /data; {script}"]
        return {"name": name, "image": IMAGE, "command": command, "volumeMounts": mounts, **fields}

    count = container("count", """rm -f up; echo >> runs; echo "RUN='$(wc -l < runs)'" > env""")
    probe = {"exec": {"command": ["cat", "/data/up"]}, "periodSeconds": 1, "failureThreshold": 99}
    script = "sleep 0.5; touch up; sleep 999"
    sidecar = container("side", script, restartPolicy="Always", startupProbe=probe)
    file = {"volumeName": "data", "path": "env", "key": "RUN"}
    rule = {"action": "RestartAllContainers", "exitCodes": {"operator": "In", "values": [42]}}
    main = container(
        "main",
        'test -e up || exit 1; test "$RUN" = 2 || exit 42',
        env=[{"name": "RUN", "valueFrom": {"fileKeyRef": file}}],
        restartPolicy="Never",
        restartPolicyRules=[rule],
    )
    volumes = [{"name": "data", "emptyDir": {}}]
    spec = {"initContainers": [count, sidecar], "containers": [main], "volumes": volumes}
    cluster.run_pod("all", restartPolicy="Never", terminationGracePeriodSeconds=0, **spec)
    status = cluster.wait_for_phase("all", "Succeeded", "Failed")
    containers = [*status["initContainerStatuses"], *status["containerStatuses"]]
    assert (status["phase"], [entry["restartCount"] for entry in containers]) == (
        "Succeeded",
        [1, 1, 1],
    )
    assert all("terminated" in entry["state"] for entry in containers)


def test_the_end_of_the_log_can_be_the_message(cluster: Cluster) -> None:
    main = {
        "name": "main",
        "image": IMAGE,
        "command": ["sh", "-c", "echo one; printf 'no disk'; exit 3"],
        "terminationMessagePolicy": "FallbackToLogsOnError",
    }
    cluster.run_pod("mute", containers=[main], restartPolicy="Never")
    cluster.wait_for_phase("mute", "Failed")
    state = cluster.pod("mute")["status"]["containerStatuses"][0]["state"]["terminated"]
    assert state["message"] == "one\nno disk"


def test_each_instance_keeps_its_termination_message(cluster: Cluster, agent: Agent) -> None:
    """They shared a file, so the next agent reported the running one's message in `lastState`."""
    script = "cd /data; [ -e again ] || { touch again; printf first > /dev/termination-log; exit; }"
    script += "; printf second > /dev/termination-log; echo written; sleep 1000"
    mounts = [{"name": "data", "mountPath": "/data"}]
    main = {"name": "main", "image": IMAGE, "command": ["sh", "-c", script], "volumeMounts": mounts}
    cluster.run_pod("web", containers=[main], volumes=[{"name": "data", "emptyDir": {}}])

    def last_state(status: dict[str, Any]) -> dict[str, Any]:
        return dict(status.get("containerStatuses", [{}])[0].get("lastState", {}))

    cluster.wait_for_status("web", lambda status: last_state(status) and is_ready(status), "again")
    wait_until(lambda: cluster.logs("web"), "the second instance has written")
    agent.stop()
    unreported = '[{"op": "remove", "path": "/status/containerStatuses"}]'
    cluster.kubectl("patch", "pod", "web", "--subresource=status", "--type=json", "-p", unreported)
    agent.start()
    status = cluster.wait_for_status("web", last_state, "the exit is reported")
    assert last_state(status)["terminated"]["message"] == "first"


def test_containers_continue_while_no_agent_runs(
    cluster: Cluster, agent: Agent, containerd: Containerd
) -> None:
    """The next agent adopts them, and removes those that were deleted."""
    cluster.run_pod("kept")
    cluster.run_pod("deleted")
    cluster.wait_for_ready_pods("kept", "deleted")
    before = cluster.pod("kept")["status"]["containerStatuses"][0]
    agent.stop()
    cluster.kubectl("delete", "pod", "deleted", "--force", "--grace-period=0")
    assert len(containerd.pods()) == 2
    agent.start()
    wait_until(lambda: len(containerd.pods()) == 1, "the deleted pod is gone")
    assert cluster.pod("kept")["status"]["containerStatuses"][0] == before


def test_init_containers_variables_and_restarts(cluster: Cluster, agent: Agent) -> None:
    """A container that ends starts again, after what came before it."""
    cluster.kubectl("create", "configmap", "words", "--from-literal=greeting=hello")
    data = [{"name": "data", "mountPath": "/data"}]
    greeting = {"configMapKeyRef": {"name": "words", "key": "greeting"}}
    name = {"fieldRef": {"fieldPath": "metadata.name"}}
    script = 'echo "$TEXT"; cat /data/file; test -f /data/again || { touch /data/again; exit 4; }; '
    main = {
        "name": "main",
        "image": IMAGE,
        "command": ["sh", "-c", f"{script}sleep 1000"],
        "env": [
            {"name": "WORD", "valueFrom": greeting},
            {"name": "NAME", "valueFrom": name},
            {"name": "TEXT", "value": "$(WORD) $(NAME)"},
        ],
        "volumeMounts": data,
        "readinessProbe": {"exec": {"command": ["test", "-f", "/data/again"]}, "periodSeconds": 1},
    }
    first = {
        "name": "first",
        "image": IMAGE,
        "command": ["sh", "-c", "echo prepared > /data/file"],
        "volumeMounts": data,
    }
    volumes = [{"name": "data", "emptyDir": {}}]
    cluster.run_pod("web", containers=[main], initContainers=[first], volumes=volumes)
    cluster.wait_for_ready_pods("web")
    status = cluster.pod("web")["status"]["containerStatuses"][0]
    assert (status["restartCount"], status["lastState"]["terminated"]["exitCode"]) == (1, 4)
    wait_for_event_about(cluster, "spec.initContainers{first}")
    (log,) = agent.directory.glob("logs/default_web_*/main/1.log")
    assert [line.split(" ", 3)[3] for line in log.read_text().splitlines()] == [
        "hello web",
        "prepared",
    ]


def test_an_agent_is_confined_to_its_node(cluster: Cluster, agent: Agent) -> None:
    """It reads what its pods need, and writes only about itself."""
    cluster.kubectl("create", "secret", "generic", "used", "--from-literal=a=b")
    cluster.kubectl("create", "secret", "generic", "other", "--from-literal=a=b")
    used = {"name": "A", "valueFrom": {"secretKeyRef": {"name": "used", "key": "a"}}}
    cluster.run_pod("web", containers=[{"name": "main", "image": IMAGE, "env": [used]}])
    cluster.wait_for_ready_pods("web")
    other = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "two"}}
    cluster.objects.apply(other)
    own = ("--kubeconfig", str(agent.kubeconfig))
    cluster.kubectl("get", "secret", "used", *own)
    for forbidden in (
        ("get", "secret", "other"),
        ("get", "secrets", "-A"),
        ("get", "pods", "-A"),
        ("create", "configmap", "new"),
        ("annotate", "node", "two", "a=b"),
        ("taint", "node", "one", "a=b:NoSchedule"),
        ("label", "node", "one", "node-restriction.kubernetes.io/a=b"),
        ("run", "new", "--image=any"),
    ):
        assert "orbidden" in cluster.kubectl(*forbidden, *own, is_ok=False), forbidden
    cluster.kubectl("label", "node", "one", "example.com/a=b", *own)


def test_logs_commands_and_ports(cluster: Cluster, agent: Agent) -> None:
    """They pass over connections that the agent opened."""
    script = "echo one; echo two; echo hello > /tmp/file; httpd -f -p 80 -h /tmp & sleep 1000"
    cluster.run_pod("web", "sh", "-c", script)
    cluster.wait_for_ready_pods("web")
    wait_until(lambda: cluster.kubectl("logs", "web") == "one\ntwo\n", "the log is complete")
    assert cluster.kubectl("logs", "web", "--tail=1") == "two\n"
    container_id = cluster.pod("web")["status"]["containerStatuses"][0]["containerID"]
    (link,) = agent.directory.glob(f"containers/web_default_*-{container_id.split('/')[-1]}.log")
    assert link.read_text().endswith(" stdout F two\n")
    copied = cluster.kubectl("exec", "-i", "web", "--", "sh", "-c", "cat; exit 0", given="typed")
    assert copied == "typed"
    failed = cluster.kubectl("exec", "web", "--", "sh", "-c", "echo bad >&2; exit 7", is_ok=False)
    assert "bad" in failed
    assert "exit code 7" in failed
    file = cluster.directory / "large"
    file.write_bytes(os.urandom(5_000_000))
    cluster.kubectl("cp", str(file), "web:/tmp/large")
    cluster.kubectl("cp", "web:/tmp/large", f"{file}.back")
    assert (cluster.directory / "large.back").read_bytes() == file.read_bytes()
    command = [require("kubectl"), "port-forward", "pod/web", ":80"]
    environment = cluster.client_environment()
    with subprocess.Popen(command, stdout=subprocess.PIPE, env=environment, text=True) as forward:
        assert forward.stdout is not None
        address = forward.stdout.readline().split()[2]
        for _ in range(3):
            with urllib.request.urlopen(f"http://{address}/file", timeout=10) as response:
                assert response.read() == b"hello\n"
        forward.terminate()
    assert "ASGI" not in (cluster.directory / "log").read_text()


def test_the_log_of_a_container_that_waits_says_why(cluster: Cluster) -> None:
    """It said that the container did not exist."""
    container = {"name": "main", "image": "localhost/none:1", "imagePullPolicy": "Never"}
    cluster.run_pod("waiting", containers=[container])
    reason = "is waiting to start: ErrImageNeverPull"
    wait_until(lambda: reason in cluster.kubectl("logs", "waiting", is_ok=False), "the reason")


def test_pods_and_services_respond_through_the_api(cluster: Cluster) -> None:
    """The address that `kubectl cluster-info` prints did not respond."""
    script = "echo hello > /tmp/proxy-file; httpd -f -p 8080 -h /tmp"
    cluster.run_pod("proxy", "sh", "-c", script)
    cluster.wait_for_ready_pods("proxy")
    cluster.kubectl("expose", "pod", "proxy", "--port=80", "--target-port=8080")
    base = "/api/v1/namespaces/default"

    def get(path: str, *, is_ok: bool = True) -> str:
        return cluster.kubectl("get", "--raw", f"{base}/{path}", is_ok=is_ok)

    path = "services/proxy/proxy/proxy-file"
    cluster.objects.wait_for(ENDPOINTS, "proxy", lambda found: found.get("subsets"), "an endpoint")
    assert get(f"{path}?a=b") == get("services/http:proxy:80/proxy/proxy-file") == "hello\n"
    assert get("pods/proxy:8080/proxy/proxy-file") == "hello\n"
    assert "does not respond on port 81" in get("pods/proxy:81/proxy/", is_ok=False)
    assert "no endpoints available" in get("services/proxy:other/proxy/", is_ok=False)
    cluster.kubectl("delete", "service", "proxy")


def test_a_running_pod_can_be_debugged(cluster: Cluster) -> None:
    """`kubectl debug` waited without end: the agent ignored the containers that it adds."""
    cluster.run_pod("web", "sleep", "1234")
    cluster.wait_for_ready_pods("web")
    options = ("--profile=general", f"--image={IMAGE}", "--target=main", "-c", "shell")
    cluster.kubectl("debug", "web", *options, "--", "sh", "-c", "cat /proc/1/cmdline")

    def has_ended(status: dict[str, Any]) -> bool:
        return "terminated" in status.get("ephemeralContainerStatuses", [{"state": {}}])[0]["state"]

    cluster.wait_for_status("web", has_ended, "the container has ended")
    assert cluster.kubectl("logs", "web", "-c", "shell") == "sleep\x001234\x00"
    options = ("--profile=general", f"--image={IMAGE}", "--quiet", "--stdin", "--", "cat")
    command = [require("kubectl"), "debug", "web", *options]
    with subprocess.Popen(
        command,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        env=cluster.client_environment(),
        text=True,
    ) as session:
        assert session.stdin is not None
        assert session.stdout is not None
        session.stdin.write("typed\n")
        session.stdin.flush()
        assert session.stdout.readline() == "typed\n"
    assert cluster.pod("web")["status"]["containerStatuses"][0]["restartCount"] == 0
    wait_for_event_about(cluster, "spec.ephemeralContainers{shell}")


def test_volumes_have_the_files_of_other_objects(cluster: Cluster) -> None:
    """Each pod also has a token, and a name for itself."""
    cluster.kubectl(
        "create", "configmap", "numbers", "--from-literal=a=one", "--from-literal=b=two"
    )
    cluster.kubectl("create", "secret", "generic", "hidden", "--from-literal=key=value")
    sources = {
        "words": {"configMap": {"name": "numbers", "items": [{"key": "b", "path": "deep/b"}]}},
        "hidden": {"secret": {"secretName": "hidden", "defaultMode": 0o400}},
        "memory": {"emptyDir": {"medium": "Memory"}},
        "own": {
            "downwardAPI": {"items": [{"path": "name", "fieldRef": {"fieldPath": "metadata.name"}}]}
        },
    }
    volumes = [{"name": name, **volume} for name, volume in sources.items()]
    mounts = [{"name": name, "mountPath": f"/{name}"} for name in sources]
    mounts.append({"name": "words", "mountPath": "/one-file", "subPath": "deep/b"})
    account = "/var/run/secrets/kubernetes.io/serviceaccount"
    script = (
        "cat /words/deep/b /hidden/key /own/name /one-file; stat -L -c ' %a' /hidden/key; "
        f"mount | grep -c ' /memory type tmpfs'; cat {account}/namespace; echo; ls {account}; "
        "grep -c web /etc/hosts; echo done > /dev/termination-log"
    )
    main = {"name": "main", "image": IMAGE, "command": ["sh", "-c", script], "volumeMounts": mounts}
    cluster.run_pod(
        "web",
        containers=[main],
        volumes=volumes,
        restartPolicy="Never",
        automountServiceAccountToken=True,
    )
    cluster.wait_for_phase("web", "Succeeded")
    assert cluster.logs("web").splitlines() == [
        "twovaluewebtwo 400",
        "1",
        "default",
        "ca.crt",
        "namespace",
        "token",
        "1",
    ]
    ended = cluster.pod("web")["status"]["containerStatuses"][0]["state"]["terminated"]
    assert ended["message"] == "done\n"


def test_files_of_adopted_pods_are_updated(cluster: Cluster, agent: Agent) -> None:
    """After a restart of the agent they stayed as they were, and tokens ended after an hour."""
    cluster.kubectl("create", "configmap", "colour", "--from-literal=is=red")
    main = {"name": "main", "image": IMAGE}
    main["volumeMounts"] = [{"name": "colour", "mountPath": "/colour"}]  # type: ignore[assignment]
    volume = {"name": "colour", "configMap": {"name": "colour"}}
    cluster.run_pod("web", containers=[main], volumes=[volume])
    cluster.wait_for_ready_pods("web")
    agent.stop()
    cluster.kubectl("patch", "configmap", "colour", "--patch", '{"data": {"is": "blue"}}')
    agent.start()
    read = ("exec", "web", "--", "cat", "/colour/is")
    wait_until(lambda: cluster.kubectl(*read) == "blue", "the new value")


def test_services_have_names_and_addresses(cluster: Cluster) -> None:
    """A pod finds them, and the API server."""
    script = "mkdir /www; hostname > /www/name; httpd -f -p 8080 -h /www"
    cluster.run_pod("web", "sh", "-c", script)
    cluster.kubectl("expose", "pod", "web", "--port=80", "--target-port=8080", "--name=front")
    cluster.wait_for_ready_pods("web")
    ask = 'printf "GET /name HTTP/1.0\\r\\n\\r\\n" | nc "$FRONT_SERVICE_HOST" 80 | tail -n 1; '
    api = "nc -w 5 $KUBERNETES_SERVICE_HOST 443 < /dev/null && echo api"
    cluster.run_pod(
        "client", "sh", "-c", f"{ask}{api}; cat /etc/resolv.conf", restartPolicy="Never"
    )
    cluster.wait_for_phase("client", "Succeeded")
    searches = "search default.svc.cluster.local svc.cluster.local cluster.local"
    assert cluster.logs("client").splitlines() == [
        "web",
        "api",
        " ".join(dict.fromkeys((*searches.split(), *host_dns_config().searches))),
        "nameserver 10.96.0.10",
        "options ndots:5",
    ]


def test_the_use_of_pods_is_reported(cluster: Cluster) -> None:
    count = "i=0; while [ $((i += 1)) -lt 10000 ]; do :; done"
    cluster.run_pod("busy", "sh", "-c", f"while :; do {count}; sleep 1; done")
    cluster.wait_for_ready_pods("busy")
    path = "/apis/metrics.k8s.io/v1beta1/namespaces/default/pods"
    (container,) = cluster.objects.poll_items(path)[0]["containers"]
    assert container["name"] == "main"
    assert container["usage"]["cpu"] != "0"
    with urllib.request.urlopen("http://127.0.0.1:10250/status", timeout=10) as response:
        assert json.loads(response.read())["node"] == "one"


def test_the_node_has_the_events_of_a_kubelet(cluster: Cluster) -> None:
    cluster.wait_for_event("one", "Starting: Starting kubelet.")
    for command, reason in (("cordon", "NodeNotSchedulable"), ("uncordon", "NodeSchedulable")):
        cluster.kubectl(command, "one")
        cluster.wait_for_event("one", f"{reason}: Node one status is now: {reason}")


def test_the_node_lists_its_images(cluster: Cluster) -> None:
    def sizes(node: dict[str, Any]) -> list[int]:
        images = node["status"].get("images", ())
        return [image["sizeBytes"] for image in images if IMAGE in image["names"]]

    assert sizes(cluster.objects.wait_for(NODES, "one", sizes, "it has the image"))[0] > 0


def test_a_stateful_set_keeps_its_data(cluster: Cluster, agent: Agent) -> None:
    """Its volume is on the node, and goes with its claim."""
    keep_data_of_two_pods(cluster)
    (directory,) = (agent.directory / "data" / "storage").iterdir()
    cluster.kubectl("delete", "statefulset", "db")
    cluster.kubectl("delete", "pvc", "--all")
    cluster.objects.wait_for_all(PERSISTENT_VOLUMES, lambda found: not found, "the volume is gone")
    assert not directory.exists()
