"""`decube up --agent` is a cluster of one machine."""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING

import pytest
from tests.support.browser import browser, visit
from tests.support.nodes.agent import Cluster
from tests.support.nodes.containerd import IMAGE, Containerd
from tests.support.users import logged_in
from tests.support.waiting import wait_until

from decube.kube.resource_lists import parse_resources

if TYPE_CHECKING:
    from collections.abc import Iterator

_DEFAULTS = """
mount -t tmpfs own /run && mkdir /run/containerd && ln -s "$1/containerd.sock" /run/containerd/
mkdir -p /etc/cni/net.d /var/log/pods && mount --bind "$1/cni" /etc/cni/net.d
mount -t tmpfs own /var/log/pods
mkdir -p /var/lib/kubelet && mount -t tmpfs own /var/lib/kubelet
shift
DECUBE_CNI=external exec "$@"
"""
"""Puts a private containerd where an agent expects one."""


@pytest.fixture(scope="module")
def server(containerd: Containerd, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Return a server with a pod, in the network of its containerd."""
    with containerd.network.entered(), Cluster(tmp_path_factory.mktemp("server")) as server:
        own = ["unshare", "--mount", "sh", "-ec", _DEFAULTS, "sh", str(containerd.directory)]
        server.command[:] = [*own, *server.command, "--agent"]
        server.ensure_started()
        server.wait_for_ready_node()
        server.kubectl("run", "web", f"--image={IMAGE}")
        server.wait_for_ready_pods("web")
        yield server
        server.kubectl("delete", "pod", "web", "--grace-period=1")
        wait_until(lambda: not containerd.pods(), "nothing is left")


def test_one_command_runs_pods_on_this_machine(server: Cluster) -> None:
    """The option sets orchestrator.agent_enabled."""
    assert server.kubectl("exec", "web", "--", "echo", "inside") == "inside\n"


def test_a_server_reserves_cpu_and_memory_for_itself(server: Cluster) -> None:
    (node,) = json.loads(server.kubectl("get", "nodes", "-o", "json"))["items"]
    capacity, allocatable = (
        parse_resources(node["status"][key]) for key in ("capacity", "allocatable")
    )
    assert capacity["cpu"].milli_value - allocatable["cpu"].milli_value >= 250
    assert capacity["memory"].value - allocatable["memory"].value > 384 << 20


def test_the_web_page_opens_a_terminal_in_a_container(server: Cluster) -> None:
    cli = logged_in(server, "edit", "default")
    with browser() as chromium, visit(chromium, server.rest_address) as page:
        page.get_by_role("link", name="Sign in").first.click()
        page.get_by_label("Its code, or your token").fill(
            cli("login", "--web", "-o", "name").stdout.strip()
        )
        page.get_by_role("button", name="Sign in").click()
        page.get_by_role("button", name="Sign out").wait_for()
        page.locator("#main").get_by_role("heading", name="Store").wait_for()
        page.goto(f"http://{server.rest_address}/#/kubernetes/core/pods/default/web?tab=terminal")
        page.get_by_role("button", name="Open a shell").click()
        page.locator(".xterm-rows").wait_for()
        page.keyboard.type("echo $((40 + 2)) is typed\n")
        page.get_by_text("42 is typed").wait_for()
        page.keyboard.type("exit\n")
        page.get_by_text("the shell has ended").wait_for()

        # The programs of a closed terminal stayed, with their locks.
        def sleeping() -> list[str]:
            return sorted(re.findall(r"sleep (900\d)", server.kubectl("exec", "web", "--", "ps")))

        for name in ("Close", "Open a shell"):
            page.get_by_role("button", name=name, exact=True).click()
        page.locator(".xterm-rows").wait_for()
        page.keyboard.type("setsid sleep 9001 & sleep 9002 & sh -ic 'sleep 9003; :'\n")
        wait_until(lambda: set(sleeping()) == {"9001", "9002", "9003"}, "the programs run")
        page.get_by_role("tab", name="YAML").click()
        wait_until(lambda: sleeping() == ["9001"], "only the detached program is left")
