"""`decube deploy` against a real server, with simulated nodes."""

from __future__ import annotations

import json
import signal
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Any

import pytest
import yaml
from tests.support.cli import Cli, InnerCli
from tests.support.orchestrator.server import Orchestrator
from tests.support.tools import require
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

WEB = "services: {web: {image: 'web:1', healthcheck: {test: 'true'}, %s}}"
PLACED = "deploy: {placement: {constraints: [node.labels.placed==here]}}"
SILENT_NODE = """
apiVersion: v1
kind: Node
metadata: {name: silent, labels: {placed: here}}
status:
  allocatable: {cpu: "1", memory: 1Gi, pods: "10"}
  conditions: [{type: Ready, status: "True"}]
"""
MANY_KEYS = """
services:
  web:
    image: web:1
    hostname: front
    entrypoint: []
    command: serve --all
    environment: {A: "1", "odd name": "$$(A)", EMPTY: ""}
    user: "1000:1000"
    group_add: ["20"]
    cap_add: [CAP_NET_BIND_SERVICE]
    security_opt: ["no-new-privileges:true"]
    sysctls: {net.ipv4.tcp_syncookies: 1}
    read_only: true
    init: true
    platform: linux/amd64
    stop_signal: SIGINT
    stop_grace_period: 1m30s
    shm_size: 64m
    tmpfs: [/tmp]
    extra_hosts: ["a.example:192.0.2.1", "b.example=[2001:db8::1]"]
    dns_opt: ["ndots:2", use-vc]
    expose: ["7000-7002", 53/udp]
    ports: ["8000-8001:80-81", "5353:53/udp"]
    volumes: [/cache, "./conf:/conf:ro", {type: tmpfs, target: /run/x, tmpfs: {size: 1m}}]
    configs: [{source: inline, target: /etc/app.conf, mode: 0440}]
    secrets: [token]
    post_start: [{command: [touch, /tmp/up]}]
    healthcheck: {test: [CMD, "true"], interval: 500ms, retries: 2, start_period: 1m}
    deploy:
      replicas: 2
      resources: {limits: {cpus: "0.5", memory: 1g}, reservations: {memory: 64m}}
      update_config: {order: stop-first, parallelism: 1}
      placement: {constraints: [node.labels.disk == ssd]}
  agent: {image: agent:1, network_mode: host, pid: host, deploy: {mode: global}}
  seed:
    image: seed:1
    restart: on-failure:2
    volumes: ["data:/a", "data:/b:ro"]
    deploy: {mode: replicated-job}
volumes: {data: {labels: {backup: "yes"}}}
configs: {inline: {content: "a=1"}}
secrets: {token: {environment: TOKEN}}
x-decube: {domains: ["web:81=a.example.com"], volumes: {data: {size: 5Gi}}}
"""


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path_factory.mktemp("server")) as running:
        running.ensure_started()
        with running.simulated_nodes(1):
            yield running


@pytest.fixture
def variables(
    server: Orchestrator, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> dict[str, str]:
    monkeypatch.chdir(tmp_path)
    return {"KUBECONFIG": str(server.kubeconfig), "PATH": str(require("decube-compose").parent)}


def test_the_server_accepts_the_translation_of_many_keys(
    variables: dict[str, str], tmp_path: Path
) -> None:
    (tmp_path / "conf/sites").mkdir(parents=True)
    for name, text in {"compose.yaml": MANY_KEYS, ".env": "TOKEN=t", "conf/sites/a b": ""}.items():
        (tmp_path / name).write_text(text)
    done = InnerCli(variables)("deploy", "--dry-run", "--name", "many", "-n", "default")
    assert done.returncode == 0, done.stderr
    assert "daemonset/agent created (dry run)" in done.stdout


def test_objects_of_others_are_not_taken_over(variables: dict[str, str], tmp_path: Path) -> None:
    (tmp_path / "compose.yaml").write_text("services: {kubernetes: {image: a}}")
    cli = InnerCli(variables)
    assert "does not belong to other" in cli("deploy", "--name", "other", "-n", "default").stderr
    assert "there is no application" in cli("apps", "status", "other", "-n", "default").stderr


def test_one_command_deploys_at_a_time_and_can_be_interrupted(
    variables: dict[str, str], tmp_path: Path
) -> None:
    cli, file = InnerCli(variables), tmp_path / "compose.yaml"
    file.write_text(WEB % "")
    assert cli("deploy", "--name", "shop").returncode == 0

    def state() -> str:
        return str(json.loads(cli("apps", "status", "shop", "-o", "json").stdout)["state"])

    # `expose` also replaces the headless Service.
    file.write_text(WEB % "expose: [80], deploy: {placement: {constraints: [node.hostname==x]}}")
    with Cli(variables).start("deploy", "--name", "shop") as waiting:
        wait_until(lambda: state() == "deploying", "it waits for a node")
        assert "another command is deploying shop" in cli("deploy", "--name", "shop").stderr
        waiting.send_signal(signal.SIGINT)
        waiting.communicate()
    assert state() == "interrupted"
    assert cli("apps", "rollback", "shop").stdout.startswith("revision 3 of shop is running")
    assert state() == "ready"


def test_a_pod_on_a_silent_node_is_replaced(
    server: Orchestrator, variables: dict[str, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A deployment right after the loss of a node waited five minutes for the pod's eviction."""
    monkeypatch.setattr("decube.applications.rollout._ACKNOWLEDGEMENT_S_MAX", 2.0)
    (tmp_path / "compose.yaml").write_text(WEB % PLACED)
    working = server.kubectl("get", "nodes", "-oname").strip()
    server.kubectl("create", "-f-", given=SILENT_NODE)

    def move_the_label() -> None:
        pods = ("get", "pods", "-nmoved", "-ojsonpath={..nodeName}")
        wait_until(lambda: "silent" in server.kubectl(*pods), "the pod is on the silent node")
        server.kubectl("label", "node/silent", "placed-")
        server.kubectl("label", working, "placed=here")

    with ThreadPoolExecutor(1) as pool:
        moving = pool.submit(move_the_label)
        done = InnerCli(variables)("deploy", "--name", "moved", "--timeout", "1m")
        moving.result()
    server.kubectl("delete", "node/silent")
    assert "the node silent does not respond" in done.stderr
    assert done.returncode == 0, done.stderr


def test_the_role_edit_in_one_namespace_suffices(
    server: Orchestrator, variables: dict[str, str], tmp_path: Path
) -> None:
    server.kubectl("create", "namespace", "team")
    server.kubectl("create", "rolebinding", "ann", "-n", "team", "--clusterrole=edit", "--user=ann")
    kubeconfig = yaml.safe_load(server.kubeconfig.read_text())
    kubeconfig["users"][0]["user"]["as"] = "ann"
    (tmp_path / "kubeconfig").write_text(json.dumps(kubeconfig))
    (tmp_path / "compose.yaml").write_text(WEB % "ports: ['80:80'], environment: {A: b}")
    cli = InnerCli(variables | {"KUBECONFIG": str(tmp_path / "kubeconfig")})
    deploy = ("deploy", "--name", "blog", "-n", "team", "--domain")
    done = cli(*deploy, "blog.example", "--agree-tos", "--acme-directory=https://127.0.0.1:1/")
    assert "ask an administrator to run `decube https enable --agree-tos`" in done.stderr
    done = cli(*deploy, "blog.test", "--no-wait")
    assert done.stdout.endswith(" at https://blog.test\n"), done.stderr
    done = cli(*deploy, "blog.test", "--timeout", "1s")
    assert "revision 1 of blog is running, but blog.test does not work" in done.stderr
    assert "`decube addons enable ingress`" in done.stderr
    assert "--namespace" in cli("apps", "list").stderr
    assert cli("apps", "list", "-n", "team", "-o", "name").stdout == "blog\n"
    assert cli("apps", "remove", "blog", "-n", "team").returncode == 0


def test_the_names_of_secrets_do_not_reveal_their_content(
    variables: dict[str, str], tmp_path: Path
) -> None:
    """Their hash had no salt, so a reader of pods could test guesses of a password."""
    cli = InnerCli(variables)
    (tmp_path / "compose.yaml").write_text(WEB % "environment: {PIN: '1234'}")

    def deploy(namespace: str) -> dict[str, Any]:
        done = cli("deploy", "--name", "salted", "-n", namespace)
        assert done.stdout.startswith("revision 1 of"), done.stderr
        (secret,) = json.loads(cli("get", "secrets", "-n", namespace, "-o", "json").stdout)["items"]
        return dict(secret["metadata"])

    first = deploy("first")
    assert deploy("first") == first
    assert deploy("second")["name"] != first["name"]
    changes = cli("deploy", "--name", "salted", "-n", "first", "--dry-run").stdout
    assert {line.split()[1] for line in changes.splitlines()} == {"unchanged"}
    visible = cli("get", "configmaps,deployments,pods", "-n", "first", "-o", "json").stdout
    assert first["name"] in visible
    assert first["annotations"]["decube.io/salt"] not in visible


def test_profiles_are_kept_and_names_are_completed(
    variables: dict[str, str], tmp_path: Path
) -> None:
    cli = InnerCli(variables)
    service = {"image": "web:1", "healthcheck": {"test": "true"}}
    services = {"web": service, "worker": service | {"profiles": ["all"]}}
    (tmp_path / "compose.yaml").write_text(json.dumps({"name": "kept", "services": services}))

    def complete(*words: str) -> list[str]:
        return Cli(variables)("__complete", "words", "apps", *words).stdout.split()

    assert cli("deploy", "--profile", "all").returncode == 0
    again = cli("deploy", "--no-domain")
    assert again.stdout.startswith("revision 1 of kept"), again.stderr
    assert "keeping --profile all" in again.stderr
    assert complete("remove", "--volumes", "k") == ["kept"]
    assert complete("logs", "-f", "kept", "web", "") == ["worker"]
    assert "deployment/worker: deleted" in cli("deploy", "--no-profile").stderr
    assert cli("deploy").stdout.startswith("revision 2 of kept")
    assert complete("rollback", "kept", "--to", "") == ["1", "2"]


def test_a_volume_that_has_become_external_is_not_removed(
    variables: dict[str, str], tmp_path: Path
) -> None:
    cli = InnerCli(variables)
    # Without replicas, because simulated nodes have no disks.
    web = WEB % "scale: 0, volumes: ['aa:/a', 'bb:/b', 'cc:/c']"
    for external in ((), ("aa", "bb"), ("aa",)):
        volumes = {name: {"external": name in external} for name in ("aa", "bb", "cc")}
        (tmp_path / "compose.yaml").write_text(f"{web}\nvolumes: {json.dumps(volumes)}")
        done = cli("deploy", "--name", "disks")
        assert (done.returncode, "not used any more" in done.stderr) == (0, False), done.stderr
    assert cli("apps", "remove", "disks").returncode == 0  # also its history
    removed = json.loads(cli("apps", "remove", "disks", "--volumes", "-y", "-o", "json").stdout)
    assert (removed["kept"], len(removed["deleted"])) == (["persistentvolumeclaim/aa"], 2)


def test_a_misspelled_profile_deletes_nothing(variables: dict[str, str], tmp_path: Path) -> None:
    """It replaced the kept profile, whose services were then deleted."""
    cli = InnerCli(variables)
    service = {"image": "web:1", "healthcheck": {"test": "true"}}
    services = {"web": service, "mail": service | {"profiles": ["workers"]}}
    (tmp_path / "compose.yaml").write_text(json.dumps({"name": "typo", "services": services}))
    assert cli("deploy", "--profile", "workers").returncode == 0
    done = cli("deploy", "--profile", "worker")
    assert done.returncode == 2
    assert "no service has the profile worker" in done.stderr
    assert "deployment/mail" in cli("apps", "status", "typo").stdout
    done = cli("deploy", "--profile", "workers", "--profile", "other")
    assert done.returncode == 0
    assert "warning: no service has the profile other" in done.stderr
    assert "no service has" not in cli("deploy", "--profile", "*").stderr


def test_a_slow_rollout_shows_its_cause_while_it_waits(
    variables: dict[str, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It was silent until its timeout of ten minutes."""
    monkeypatch.setattr("decube.applications.rollout._DIAGNOSIS_INTERVAL_S", 0.3)
    (tmp_path / "compose.yaml").write_text(WEB % "mem_reservation: 5000g")
    lines = InnerCli(variables)("deploy", "--name", "slow", "--timeout", "2s").stderr.splitlines()
    assert sum(line.startswith("web: ") and "Insufficient memory" in line for line in lines) == 1
