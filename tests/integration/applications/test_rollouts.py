"""`decube deploy` against a real server, with simulated nodes."""

from __future__ import annotations

import json
import os
import signal
import subprocess
from base64 import b64decode
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.orchestrator.operations import operations
from tests.support.orchestrator.server import Orchestrator
from tests.support.tools import require
from tests.support.users import logged_in
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.cli import InnerCli

NAMESPACES = (
    *("shop", "open", "moved", "kept", "disks", "typo", "slow", "traced", "joined"),
    "baseline",
)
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
        namespaces = (
            json.dumps({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}})
            for name in NAMESPACES
        )
        running.kubectl("create", "-f-", given="\n".join(namespaces))
        with running.simulated_nodes(1):
            running.wait_until_pods_are_scheduled()
            yield running


@pytest.fixture
def cli(server: Orchestrator, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> InnerCli:
    """Return a developer, for whom an administrator has created the namespaces."""
    monkeypatch.chdir(tmp_path)
    return with_compose(logged_in(server, "edit", "default", *NAMESPACES, user="developer"))


def with_compose(cli: InnerCli) -> InnerCli:
    return cli.with_variables(PATH=str(require("decube-compose").parent))


def test_the_server_accepts_the_translation_of_many_keys(cli: InnerCli, tmp_path: Path) -> None:
    (tmp_path / "conf/sites").mkdir(parents=True)
    for name, text in {"compose.yaml": MANY_KEYS, ".env": "TOKEN=t", "conf/sites/a b": ""}.items():
        (tmp_path / name).write_text(text)
    done = cli("deploy", "--dry-run", "--name", "many", "-n", "default")
    assert done.returncode == 0, done.stderr
    assert "daemonset/agent created (dry run)" in done.stdout


def test_a_reserved_port_is_an_error_of_its_key(cli: InnerCli, tmp_path: Path) -> None:
    """The error named a generated Service and its field."""
    (tmp_path / "compose.yaml").write_text(WEB % "ports: ['10250:80']")
    done = cli("deploy", "--name", "reserved", "-n", "default")
    assert "services.web.ports: port 10250/TCP is reserved for the agents\n" in done.stderr
    assert "publish another port" in done.stderr


def test_a_key_that_the_namespace_forbids_changes_nothing(
    server: Orchestrator, cli: InnerCli, tmp_path: Path
) -> None:
    """The workload was stored, and only its pods were rejected."""
    server.kubectl("label", "namespace", "baseline", "pod-security.kubernetes.io/enforce=baseline")
    spec = {"hostPID": True, "containers": [{"name": "a", "image": "a"}]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}, "spec": spec}
    (tmp_path / "pod.json").write_text(json.dumps(pod))
    check = ("apply", "-f", "pod.json", "-n", "baseline", "--dry-run")
    wait_until(lambda: "violates" in cli(*check).stderr, "admission knows the label")
    (tmp_path / "compose.yaml").write_text(WEB % "cap_add: [NET_ADMIN], pid: host")
    done = cli("deploy", "--name", "baseline", "--timeout", "20s")
    assert "services.web.pid, services.web.cap_add: the namespace baseline" in done.stderr
    assert not server.kubectl("get", "deployments,services", "-n", "baseline", "-o", "name")


def test_the_first_isolation_asks_if_other_pods_may_be_clients(
    server: Orchestrator, cli: InnerCli, tmp_path: Path
) -> None:
    file, deploy = tmp_path / "compose.yaml", ("deploy", "--name", "open", "-n", "open")
    file.write_text(WEB % "" + "\nx-decube: {isolation: false}")
    assert cli(*deploy).returncode == 0
    server.kubectl("run", "client", "--image=web:1", "-n", "default")
    file.write_text(WEB % "")
    done = cli(*deploy)
    assert "would block connections from other applications" in done.stderr
    assert "web.networks" not in cli("get", "networkpolicies", "-n", "open").stdout
    assert cli(*deploy, "--allow", "isolate").returncode == 0
    assert "web.networks" in cli("get", "networkpolicies", "-n", "open").stdout


def test_joining_the_private_network_of_another_project_asks(
    server: Orchestrator, cli: InnerCli, tmp_path: Path
) -> None:
    """It got only a warning, and no connection."""

    def deploy(name: str, networks: str, *flags: str) -> str:
        (tmp_path / name).mkdir(exist_ok=True)
        (file := tmp_path / name / "compose.yaml").write_text(
            f"services: {{{name}: {{image: 'web:1', scale: 0}}}}\nnetworks: {networks}"
        )
        done = cli("deploy", "-f", str(file), "--name", name, "-n", "joined", *flags)
        return done.stderr if done.returncode else ""

    shared = "{default: {name: mall_default, external: true}}"
    error = deploy("blog", shared)
    assert f"`networks: {shared}`" in error
    assert "--allow join-network" in error
    assert "blog" not in cli("get", "deployments", "-n", "joined").stdout
    assert not deploy("mall", shared)
    assert not deploy("blog", shared)

    # The project of this network is in a namespace that the developer may not see.
    server.kubectl("create", "namespace", "unseen")
    server.kubectl("create", "deployment", "db", "--image=db", "--replicas=0", "-n", "unseen")
    server.kubectl("label", "deployment/db", "decube.io/application=bank", "-n", "unseen")
    assert "--allow join-network" in deploy("blog", "{default: {name: bank_back, external: true}}")


def test_objects_of_others_are_not_taken_over(cli: InnerCli, tmp_path: Path) -> None:
    (tmp_path / "compose.yaml").write_text("services: {kubernetes: {image: a}}")
    assert "does not belong to other" in cli("deploy", "--name", "other", "-n", "default").stderr
    assert "there is no application" in cli("apps", "status", "other", "-n", "default").stderr


def test_one_deployment_runs_at_a_time_and_a_cancelled_one_is_rolled_back(
    cli: InnerCli, tmp_path: Path
) -> None:
    file = tmp_path / "compose.yaml"
    file.write_text(WEB % "")
    assert cli("deploy", "--name", "shop").returncode == 0

    def state() -> str:
        return str(json.loads(cli("apps", "status", "shop", "-o", "json").stdout)["state"])

    # `expose` also replaces the headless Service.
    file.write_text(WEB % "expose: [80], deploy: {placement: {constraints: [node.hostname==x]}}")
    with cli.start("deploy", "--name", "shop") as waiting:
        assert waiting.stderr is not None
        assert any(line.startswith(("web: starting", "web: 0 of")) for line in waiting.stderr)
        waiting.send_signal(signal.SIGINT)
        assert "the deployment continues in the cluster" in waiting.communicate()[1]
    assert state() == "deploying"
    assert "another command is deploying shop" in cli("deploy", "--name", "shop").stderr
    assert "another command is deploying shop" in cli("apps", "remove", "shop").stderr

    (running,) = operations(cli, "list", "--unfinished", "-n", "shop")["operations"]
    operations(cli, "cancel", running["id"], "-n", "shop")
    assert "is Cancelled" in cli("status", "operations", "wait", running["id"], "-n", "shop").stderr
    assert operations(cli, "show", running["id"], "-n", "shop")["notes"] == [
        "revision 1 is running"
    ]
    assert state() == "ready"
    assert cli("apps", "rollback", "shop", "--to", "1").stdout.startswith("revision 3 of shop")
    listed = operations(cli, "list", "--kind", "deployment", "-n", "shop")["operations"]
    assert [found["user"] for found in listed] == ["developer"] * 3


@pytest.mark.slow  # A node has 20 s to respond.
def test_a_pod_on_a_silent_node_is_replaced(
    server: Orchestrator, cli: InnerCli, tmp_path: Path
) -> None:
    """A deployment right after the loss of a node waited five minutes for the pod's eviction."""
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
        done = cli("deploy", "--name", "moved", "--timeout", "2m")
        moving.result()
    server.kubectl("delete", "node/silent")
    assert "the node silent does not respond" in done.stderr
    assert done.returncode == 0, done.stderr


def test_the_role_edit_in_one_namespace_suffices(
    server: Orchestrator, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    server.kubectl("create", "namespace", "team")
    (tmp_path / "compose.yaml").write_text(WEB % "ports: ['80:80'], environment: {A: b}")
    cli = with_compose(logged_in(server, "edit", "team"))
    deploy = ("deploy", "--name", "blog", "-n", "team", "--domain")
    done = cli(*deploy, "blog.example", "--agree-tos", "--acme-directory=https://127.0.0.1:1/")
    assert "ask an administrator to run `decube https enable --agree-tos`" in done.stderr
    done = cli(*deploy, "blog.test", "--no-wait")
    assert done.stdout.endswith(" at https://blog.test\n"), done.stderr
    done = cli(*deploy, "blog.test", "--timeout", "1s")
    assert "revision 1 of blog is running, but blog.test does not work" in done.stderr
    assert "`decube addons enable ingress`" in done.stderr
    assert cli("apps", "list", "-n", "team", "-o", "name").stdout == "blog\n"
    assert cli("apps", "remove", "blog", "-n", "team").returncode == 0


def test_the_names_of_secrets_do_not_reveal_their_content(
    server: Orchestrator, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Their hash had no salt, so a reader of pods could test guesses of a password."""
    monkeypatch.chdir(tmp_path)
    cli = with_compose(logged_in(server, "cluster-admin"))  # `deploy` creates the namespaces.
    (tmp_path / "compose.yaml").write_text(WEB % "environment: {PIN: '1234'}")

    def deploy(namespace: str) -> dict[str, Any]:
        done = cli("deploy", "--name", "salted", "-n", namespace)
        assert done.stdout.startswith("revision 1 of"), done.stderr
        secrets = json.loads(cli("get", "secrets", "-n", namespace, "-o", "json").stdout)["items"]
        (secret,) = (found for found in secrets if "-env-" in found["metadata"]["name"])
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
    server: Orchestrator, cli: InnerCli, tmp_path: Path
) -> None:
    service = {"image": "web:1", "healthcheck": {"test": "true"}}
    services = {"web": service, "worker": service | {"profiles": ["all"]}}
    (tmp_path / "compose.yaml").write_text(json.dumps({"name": "kept", "services": services}))

    def complete(*words: str, user: InnerCli = cli) -> list[str]:
        return user.in_own_process()("__complete", "words", "apps", *words).stdout.split()

    assert cli("deploy", "--profile", "all").returncode == 0
    again = cli("deploy", "--no-domain")
    assert again.stdout.startswith("revision 1 of kept"), again.stderr
    assert "keeping --profile all" in again.stderr
    assert complete("remove", "--volumes", "k", user=logged_in(server, "view")) == ["kept"]
    assert complete("logs", "-f", "kept", "web", "") == ["worker"]
    assert "deployment/worker: deleted" in cli("deploy", "--no-profile", "--yes").stderr
    assert cli("deploy").stdout.startswith("revision 2 of kept")
    assert complete("rollback", "kept", "--to", "") == ["1", "2"]


def test_a_volume_that_has_become_external_is_not_removed(cli: InnerCli, tmp_path: Path) -> None:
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


def test_a_misspelled_profile_deletes_nothing(cli: InnerCli, tmp_path: Path) -> None:
    """It replaced the kept profile, whose services were then deleted."""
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


def test_a_slow_rollout_shows_its_cause_while_it_waits(cli: InnerCli, tmp_path: Path) -> None:
    """It was silent until its timeout of ten minutes."""
    (tmp_path / "compose.yaml").write_text(WEB % "mem_reservation: 5000g")
    with cli.start("deploy", "--name", "slow") as waiting:
        assert waiting.stderr is not None
        lines = (line for line in waiting.stderr if line.startswith("web: "))
        assert any("Insufficient memory" in line for line in lines)
        (running,) = operations(cli, "list", "--unfinished", "-n", "slow")["operations"]
        operations(cli, "cancel", running["id"], "-n", "slow")
        assert "developer has cancelled the deployment" in waiting.communicate()[1]


def test_a_revision_has_its_author_commit_and_files(
    server: Orchestrator, cli: InnerCli, tmp_path: Path
) -> None:
    def git(*arguments: str) -> str:
        identity = ("-c", "user.name=Ann", "-c", "user.email=ann@example.com")
        return subprocess.check_output([require("git"), *identity, *arguments], text=True).strip()

    path = f"{require('decube-compose').parent}{os.pathsep}{require('git').parent}"
    cli, file = cli.with_variables(PATH=path), tmp_path / "compose.yaml"
    file.write_text(first := WEB % "environment: {PIN: first-pin}")
    for arguments in (("init",), ("add", "."), ("commit", "-m", "Begin")):
        git(*arguments)
    cli.succeed("deploy", "--name", "traced")
    file.write_text(WEB % "environment: {PIN: second-pin}")
    cli.succeed("deploy", "--name", "traced")
    cli.succeed("deploy", "--name", "traced")
    cli.succeed("apps", "rollback", "traced")

    viewer = logged_in(server, "view")
    assert "-pin" not in viewer.succeed("get", "configmaps", "-n", "traced", "-o", "json")
    revisions = json.loads(viewer("apps", "status", "traced", "-o", "json").stdout)["revisions"]
    commit = git("rev-parse", "HEAD")
    assert [(found["author"], found["commit"], found["files"]) for found in revisions] == [
        ("developer", commit + mark, ["compose.yaml"]) for mark in ("", "-dirty", "")
    ]
    secrets = json.loads(cli.succeed("get", "secrets", "-n", "traced", "-o", "json"))["items"]
    files = {
        s["metadata"]["name"]: s["data"] for s in secrets if ".files-" in s["metadata"]["name"]
    }
    assert files.keys() == {found["files_secret"] for found in revisions}
    assert b64decode(files[revisions[-1]["files_secret"]]["1-compose.yaml"]).decode() == first
