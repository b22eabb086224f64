"""The guides to applications and the orchestrator work as they are written."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.manual.guide import Guide
from tests.support.manual.pages import ROOT
from tests.support.nodes.agent import Agent, Cluster
from tests.support.nodes.containerd import IMAGE, private_containerd
from tests.support.users import as_owner

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.manual.terminals import Machine

pytestmark = pytest.mark.slow


def test_applications(tmp_path: Path) -> None:
    with (
        private_containerd() as containerd,
        containerd.network.entered(),
        Cluster(tmp_path) as cluster,
        Guide("applications.md", tmp_path) as guide,
    ):
        cluster.ensure_started()
        agent = Agent(cluster, containerd, "one", "127.0.0.1")
        agent.start()
        try:
            owner = as_owner(cluster, reason="users publish jobs only with access control")
            owner.with_variables(DECUBE_ADDRESS=cluster.rest_address).succeed(
                "access", "init", "--user", "first", "--yes"
            )
            machine = guide.add_laptop(cluster, "admin", network=containerd.network)
            terminal = machine.terminal
            guide.placeholders["busybox:1.37"] = IMAGE
            (machine.home / "shop").mkdir()
            first = Guide("first-application.md", tmp_path)
            first.placeholders = guide.placeholders
            write_manifest = first.commands("cat > web.yaml")[0]
            terminal.run(write_manifest.replace("web.yaml", "shop/web.yaml"))
            (machine.home / "shop/report.yaml").write_text(guide.text("# shop/report.yaml"))
            guide.run("decube apply", terminal)
            guide.run("decube rollout status", terminal)
            assert guide.run("decube logs", terminal).count("started") == 5
            assert guide.run("decube exec", terminal) == "Hello\nClosed today"
            guide.run("decube port-forward", terminal)
            guide.run("curl", terminal)
            assert "job/report deleted" in guide.run("decube delete", terminal)
        finally:
            agent.stop()


def test_orchestrator(tmp_path: Path) -> None:
    """The guide used a namespace that it had not created."""
    with Guide("orchestrator.md", tmp_path) as guide:
        machine = guide.add_machine("kubectl", "openssl", reason="the guide starts the server")
        terminal = machine.terminal
        guide.run("decube up", terminal)
        assert "successfully rolled out" in guide.run('eval "$(decube kubeconfig)"', terminal)
        give_ann_access(guide, machine)
        assert "drained" in guide.run("decube simulate nodes --name", terminal)
        terminal.wait_for("kubectl get pod broken", "Error")
        terminal.wait_for("kubectl top pods -A", "web-")
        guide.run("kubectl top nodes", terminal)
        guide.run("kubectl create deployment busy", terminal)
        terminal.wait_for("kubectl describe hpa busy", "SuccessfulRescale")
        terminal.stop()

        terminal.run("mkdir manifests")
        terminal.run("kubectl create deploy a --image=a --dry-run=client -oyaml > manifests/a.yaml")
        guide.placeholders |= {"5000": "50", "20000": "200"}  # `make bench` has the full size
        guide.run("decube simulate cluster", terminal)


def test_mube(tmp_path: Path) -> None:
    """The guide used a namespace that it had not created."""
    with Guide("mube.md", tmp_path) as guide:
        machine = guide.add_machine("kubectl", "openssl", reason="the guide starts the server")
        terminal = machine.terminal
        (machine.home / "configs").mkdir()
        nodes = "nodes: [{name: mube-1, ip: 10.0.0.9, port: 10250}]"
        (machine.home / "configs/apiserver.yaml").write_text(nodes)
        guide.run("MUBE_APISERVER_CONFIG", terminal)
        terminal.run('eval "$(decube kubeconfig)"')
        assert "mube-1" in guide.run("kubectl create clusterrole mube", terminal)
        terminal.stop()


def give_ann_access(guide: Guide, machine: Machine) -> None:
    terminal = machine.terminal
    assert guide.run("kubectl create namespace team", terminal).endswith("yes")
    token = terminal.run("decube access tokens create ann 2>/dev/null | cat")
    ann = machine.open_terminal(XDG_CONFIG_HOME=str(machine.home / "ann"))
    guide.placeholders["https://decube.example:8080"] = "http://127.0.0.1:8080"
    guide.run("export DECUBE_ADDRESS", ann, typed={"oken": token})
    assert "ann" in ann.run("kubectl auth whoami")
    guide.run("openssl req", terminal)
    assert "ann" in terminal.run("openssl x509 -in ann.crt -noout -subject")
    guide.run("kubectl label namespace", terminal)


def test_troubleshooting(tmp_path: Path) -> None:
    with Guide("orchestrator-troubleshooting.md", tmp_path) as guide:
        terminal = guide.add_machine("kubectl", reason="it damages the store").terminal
        terminal.run("decube up")  # the orchestrator would guard these keys
        terminal.run("decube kv put /decube/kubernetes/core/nodes/worker-3 garbage")
        terminal.stop()
        terminal.run("decube up --orchestrator")
        terminal.run('eval "$(decube kubeconfig)"')
        terminal.wait_for("kubectl get nodes", guide.text("Warning").partition("(")[0])
        assert "worker-3" in terminal.attempt("decube health").output
        guide.run("kubectl delete node", terminal)
        terminal.wait_for("decube health")


def test_deploy(tmp_path: Path) -> None:
    with Guide("custom-installation.md", tmp_path) as guide:
        machine = guide.add_laptop(guide.start_server(), "cluster-admin", "kubectl")
        (machine.home / "deploy").symlink_to(ROOT / "deploy")
        assert "created" in guide.run("kubectl apply", machine.terminal)


def test_web_page(tmp_path: Path) -> None:
    with Guide("web.md", tmp_path) as guide:
        terminal = guide.add_laptop(guide.start_server(), "view").terminal
        assert "https://10.0.0.1:8080/#/sign-in" in guide.run("decube login --web", terminal)
        page = "--cacert ~/.config/decube/authorities/* https://10.0.0.1:8080/"
        assert "<html" in terminal.run(f"curl -fsH 'Accept: text/html' {page}")
