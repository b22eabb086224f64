"""`decube addons` changes only its own objects, and says why an add-on does not work."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.nodes.agent import Cluster
from tests.support.nodes.traefik import TRAEFIK_IMAGE
from tests.support.users import logged_in
from tests.support.waiting import wait_until

from decube.kube.kinds import INGRESS_CLASSES, SERVICES

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.cli import Cli

DEFAULT = {"ingressclass.kubernetes.io/is-default-class": "true"}


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("server")) as running:
        running.ensure_started()
        yield running


@pytest.fixture
def cli(server: Cluster) -> Iterator[Cli]:
    cli = logged_in(server, "cluster-admin")
    yield cli
    cli("addons", "disable", "ingress")
    server.objects.delete(INGRESS_CLASSES, *server.objects.list(INGRESS_CLASSES))


def status(cli: Cli) -> dict[str, Any]:
    return dict(json.loads(cli("addons", "list", "-o", "json").stdout)["addons"][0])


def create_class(server: Cluster, name: str) -> None:
    server.objects.apply(
        {
            "apiVersion": "networking.k8s.io/v1",
            "kind": "IngressClass",
            "metadata": {"name": name, "annotations": DEFAULT},
            "spec": {"controller": "example.com/other"},
        }
    )


def test_a_dry_run_shows_the_pinned_manifests_and_changes_nothing(cli: Cli) -> None:
    shown = cli("addons", "enable", "ingress", "--dry-run").stdout
    assert "daemonset.apps/traefik created (dry run)\n" in shown
    assert TRAEFIK_IMAGE in cli("addons", "enable", "ingress", "--dry-run", "-o", "yaml").stdout
    assert status(cli)["state"] == "disabled"
    assert cli("addons", "disable", "ingress").stdout == "ingress is not enabled\n"


def test_without_nodes_it_says_why_it_waits(cli: Cli, server: Cluster) -> None:
    cli("addons", "enable", "ingress", "--no-wait")
    wait_until(lambda: "no node" in status(cli)["detail"], "the DaemonSet has a status")
    done = cli("addons", "enable", "ingress", "--timeout", "100ms")
    assert done.returncode
    assert "daemonset.apps/traefik unchanged" in done.stdout
    assert "not ready after 0.1 s: the cluster has no node" in done.stderr
    assert server.objects.get(INGRESS_CLASSES, "traefik")["metadata"]["annotations"] == DEFAULT
    assert cli("addons", "disable", "ingress", "--dry-run").stdout.count("(dry run)") == 6
    assert cli("addons", "disable", "ingress").stdout.count("deleted") == 6
    assert status(cli)["state"] == "disabled"


def test_another_image_stays_until_it_is_replaced(cli: Cli) -> None:
    for option, expected in (("own:1", "own:1"), ("", "own:1"), (TRAEFIK_IMAGE, TRAEFIK_IMAGE)):
        cli("addons", "enable", "ingress", "--no-wait", *(("--image", option) * bool(option)))
        assert status(cli)["image"] == expected


def traefik_of(cli: Cli) -> dict[str, Any]:
    shown = cli("get", "daemonset", "traefik", "-n", "kube-system", "-o", "json").stdout
    return dict(json.loads(shown)["spec"]["template"]["spec"]["containers"][0])


def test_options_stay_until_they_are_replaced(cli: Cli) -> None:
    def arguments_after(*options: str) -> str:
        cli.succeed("addons", "enable", "ingress", "--no-wait", *options)
        return " ".join(traefik_of(cli)["args"])

    arguments_after("--trusted-proxy=10.1.0.0/24,192.0.2.7", "--argument=--log.level=DEBUG")
    kept = arguments_after("--upload-timeout=2m")
    assert kept.count("forwardedheaders.trustedips=10.1.0.0/24,192.0.2.7/32") == 2
    assert (kept.count("readtimeout="), kept.count("readtimeout=120s")) == (2, 2)
    assert ("level=DEBUG" in kept, "level=INFO" in kept) == (True, False)
    rejected = cli("addons", "enable", "ingress", "--trusted-proxy=0.0.0.0/0")
    assert "every client could claim any address" in rejected.stderr
    reset = arguments_after("--no-trusted-proxy", "--no-argument")
    assert ("trustedips" in reset, "level=INFO" in reset, "=120s" in reset) == (False, True, True)


def test_the_leader_upgrades_an_earlier_add_on_and_keeps_its_changes(
    cli: Cli, tmp_path: Path
) -> None:
    """Traefik stayed at the version of the day on which it was enabled."""
    earlier = "docker.io/library/traefik:v3.6.12"
    listed = json.loads(cli("addons", "enable", "ingress", "--dry-run", "-o", "json").stdout)
    for obj in listed["items"]:
        obj["metadata"].get("annotations", {}).pop("decube.io/addon-version", None)
    container = listed["items"][-1]["spec"]["template"]["spec"]["containers"][0]
    container["args"] = [a for a in container["args"] if "readtimeout" not in a] + ["--accesslog"]
    container["image"] = earlier
    listed["items"].reverse()  # The controller starts with the binding.
    (file := tmp_path / "earlier.json").write_text(json.dumps(listed))
    cli.succeed("apply", "-f", str(file))
    wait_until(lambda: traefik_of(cli)["image"] == TRAEFIK_IMAGE, "it is upgraded")
    arguments = " ".join(traefik_of(cli)["args"])
    assert ("--accesslog" in arguments, arguments.count("readtimeout=1h")) == (True, 2)

    cli.succeed("addons", "enable", "ingress", "--no-wait", f"--image={earlier}")
    wait_until(
        lambda: "v3.6.12," in cli("doctor", "cluster/workloads").stdout.replace("\n", " "),
        "it is reported",
    )


def test_traefik_is_not_upgraded_beyond_its_gateway_api(tmp_path: Path) -> None:
    """The new one waited for kinds that the earlier CRDs lack, and served no HTTPRoute."""
    earlier, prefix = "docker.io/library/traefik:v3.6.12", "gateway.networking.k8s.io"
    with Cluster(tmp_path) as own:  # The deletion of its CRDs would reach into the next test.
        own.ensure_started()
        cli = logged_in(own, "cluster-admin")
        listed = json.loads(cli("addons", "enable", "gateway", "--dry-run", "-o", "json").stdout)
        for obj in listed["items"]:
            annotations = obj["metadata"].get("annotations", {})
            annotations.pop("decube.io/addon-version", None)
            if obj["metadata"]["name"] == f"tcproutes.{prefix}":
                annotations[f"{prefix}/channel"] = "experimental"
                annotations[f"{prefix}/bundle-version"] = "v1.4.1"
        listed["items"][-1]["spec"]["template"]["spec"]["containers"][0]["image"] = earlier
        items = [obj for obj in listed["items"] if obj["kind"] != "GatewayClass"]
        listed["items"] = sorted(items, key=lambda obj: obj["kind"] == "ClusterRoleBinding")
        (file := tmp_path / "earlier.json").write_text(json.dumps(listed))
        cli.succeed("apply", "-f", str(file))
        events = ("get", "events", "-A", "-o", "json")
        wait_until(lambda: "newer version of tcproutes" in cli(*events).stdout, "it is told", 120)
        enable = ("addons", "enable", "ingress", "--no-wait")
        assert "newer version of tcproutes" in cli(*enable).stderr
        cli.succeed(*enable, f"--image={earlier}")
        assert traefik_of(cli)["image"] == earlier


def test_objects_of_others_are_neither_replaced_nor_deleted(cli: Cli, server: Cluster) -> None:
    create_class(server, "traefik")
    assert "traefik exists, and does not have" in cli("addons", "enable", "ingress").stderr
    assert cli("addons", "disable", "ingress").stdout == "ingress is not enabled\n"
    assert "traefik" in server.objects.list(INGRESS_CLASSES)


def test_a_taken_port_is_rejected(cli: Cli, server: Cluster) -> None:
    spec = {"type": "LoadBalancer", "ports": [{"port": 443}]}
    service = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"}, "spec": spec}
    server.objects.apply(service)
    assert "default/web has port 443" in cli("addons", "enable", "ingress").stderr
    server.objects.delete(SERVICES, "web")


def test_another_default_class_stays_the_default(cli: Cli, server: Cluster) -> None:
    create_class(server, "nginx")
    assert "nginx stays the default" in cli("addons", "enable", "ingress", "--no-wait").stderr
    assert not server.objects.get(INGRESS_CLASSES, "traefik")["metadata"].get("annotations")


def test_the_gateway_provider_stays_until_its_add_on_is_disabled(cli: Cli) -> None:
    def serves_gateways() -> bool:
        shown = cli("get", "daemonset", "traefik", "-n", "kube-system", "-o", "json").stdout
        return "kubernetesgateway=true" in shown

    assert cli("addons", "enable", "gateway", "--no-wait", "--image=own:1").returncode == 0
    assert cli("addons", "enable", "ingress", "--no-wait").returncode == 0
    assert serves_gateways()
    assert "gateway needs ingress" in cli("addons", "disable", "ingress").stderr
    assert cli("addons", "disable", "gateway").stdout.count("deleted") == 13
    assert not serves_gateways()
    assert status(cli)["image"] == "own:1"


def test_definitions_with_objects_of_the_user_stay(cli: Cli, tmp_path: Path) -> None:
    assert "has 3 images" in cli("addons", "enable", "cert-manager", "--image=own:1").stderr
    done = cli("addons", "enable", "cert-manager", "--timeout", "100ms")
    assert "cert-manager is enabled, but not ready" in done.stderr
    for kind in ("mutating", "validating"):  # Without nodes, its webhook does not run.
        cli("delete", f"{kind}webhookconfiguration", "cert-manager-webhook")
    (file := tmp_path / "issuer.yaml").write_text(
        "{apiVersion: cert-manager.io/v1, kind: Issuer, metadata: {name: own}, "
        "spec: {selfSigned: {}}}"
    )
    assert cli("apply", "-f", str(file)).returncode == 0
    done = cli("addons", "disable", "cert-manager")
    assert "issuers.cert-manager.io stays" in done.stderr
    assert "certificates.cert-manager.io deleted" in done.stdout
    assert "namespace/" not in done.stdout
    assert cli("get", "issuer", "own").returncode == 0
