"""HelmCharts, with a real Helm and a repository on loopback."""

from __future__ import annotations

import base64
import json
import os
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

import httpx2
import pytest
from tests.support.node import QuickEtcd
from tests.support.orchestrator.charts import HOOK, chart_archive, chart_repository
from tests.support.orchestrator.server import Orchestrator
from tests.support.tools import require
from tests.support.users import logged_in
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator

pytestmark = pytest.mark.requires("helm", "kubectl")
CONTENT = base64.b64encode(chart_archive()).decode()


class Charts:
    """A server whose add-on was enabled by a file in its directory of manifests."""

    def __init__(self, server: Orchestrator) -> None:
        self.server = server
        self.cli = logged_in(server, "cluster-admin")

    def apply(self, *objects: dict[str, Any]) -> str:
        file = self.server.directory / "objects.yaml"
        file.write_text("\n---\n".join(map(json.dumps, objects)))
        done = self.cli("apply", "-f", str(file))
        assert done.returncode == 0, done.stderr
        return done.stderr

    def get(self, kind: str, name: str, namespace: str = "kube-system") -> dict[str, Any]:
        done = self.cli("get", kind, name, "-n", namespace, "-o", "json")
        return dict(json.loads(done.stdout)) if done.returncode == 0 else {}

    def wait_for(self, name: str, text: str, namespace: str = "kube-system") -> str:
        """Return the message of a chart once it contains a text."""
        seen = [""]

        def has_text() -> bool:
            status = self.get("helmchart", name, namespace).get("status", {})
            seen[0] = status.get("conditions", [{}])[0].get("message", "")
            return text in seen[0]

        try:
            wait_until(has_text, f"{name} reports {text}")
        except AssertionError as error:
            raise AssertionError(f"it reports: {seen[0]}") from error
        return seen[0]

    def problems(self) -> str:
        """Return the list that `decube doctor` shows."""
        token = (self.server.directory / "data" / "local-token").read_text().strip()
        url = f"http://{self.server.rest_address}/api/v1/problems"
        return httpx2.get(url, headers={"Authorization": f"Bearer {token}"}).text

    def arguments_of_helm(self) -> str:
        """Return the command lines of the processes that work in the server's `helm-runs`."""
        found, runs = [], self.server.directory / "data" / "helm-runs"
        for process in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):
                if (process / "cwd").readlink().parent == runs:
                    found.append((process / "cmdline").read_text())
        return "".join(found)

    def values(self, name: str) -> dict[str, Any]:
        return dict(json.loads(self.get("configmap", name)["data"]["values"]))


def chart(name: str, namespace: str = "kube-system", **spec: object) -> dict[str, Any]:
    return {
        "apiVersion": "helm.cattle.io/v1",
        "kind": "HelmChart",
        "metadata": {"name": name, "namespace": namespace},
        "spec": spec if "chart" in spec else {"chartContent": CONTENT, **spec},
    }


def secret(name: str, **data: str) -> dict[str, Any]:
    metadata = {"name": name, "namespace": "kube-system"}
    return {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": data}


def login(password: str) -> dict[str, Any]:
    return secret("login", username="reader", password=password)


@pytest.fixture(scope="module")
def repository() -> Iterator[str]:
    with chart_repository() as (address, _):
        yield address


@pytest.fixture(scope="module")
def charts(tmp_path_factory: pytest.TempPathFactory, repository: str) -> Iterator[Charts]:
    manifests = tmp_path_factory.mktemp("manifests")
    first = chart("first", chart="greeter", repo=f"http://{repository}/charts")
    (manifests / "first.json").write_text(json.dumps(first))
    with Orchestrator(
        tmp_path_factory.mktemp("server"),
        DECUBE_ORCHESTRATOR_MANIFESTS_DIR=str(manifests),
        DECUBE_ORCHESTRATOR_CHART_ALLOWED_NETWORKS="127.0.0.1/32",
        PATH=f"{Path(require('helm')).parent}:{os.environ['PATH']}",
    ) as server:
        server.ensure_started()
        charts = Charts(server)
        charts.wait_for("first", "is deployed")
        yield charts


def test_a_file_installs_the_latest_stable_version(charts: Charts) -> None:
    assert charts.get("configmap", "first")["data"]["version"] == "1.10.0"
    assert charts.get("helmchart", "first")["status"]["chart"] == "greeter-1.10.0"
    assert "charts is ready" in charts.cli("addons", "enable", "charts").stdout
    assert "there are still helmcharts" in charts.cli("addons", "disable", "charts").stderr


def test_a_release_follows_its_inputs_and_survives_a_failed_upgrade(charts: Charts) -> None:
    spec = {
        "valuesContent": "{a: content, b: content, c: content, d: content}",
        "valuesSecrets": [{"name": "shop"}],
        "set": {"d": "x,y", "count": 3, "tag": "007", "list": "{a\\,b,c}", "e.f[0]": ""},
        "failurePolicy": "reinstall",
    }
    config = chart("shop") | {"kind": "HelmChartConfig", "spec": {"values": {"c": "config"}}}
    assert "reinstall acts as retry" in charts.apply(config, chart("shop", **spec))
    charts.wait_for("shop", "the Secret kube-system/shop does not exist")
    charts.apply(secret("shop", values="{b: secret, c: secret}"))
    charts.wait_for("shop", "deployed as revision 1")
    values: dict[str, object] = {
        "a": "content",
        "b": "secret",
        "c": "config",
        "d": "x,y",
        "count": 3,
        "tag": "007",
    }
    values |= {"list": ["a,b", "c"], "e": {"f": [""]}}
    assert charts.values("shop") == values

    charts.apply(secret("shop", values="fail: hunter2-hunter2"))
    assert charts.wait_for("shop", "no good").endswith("no good: ***")
    assert charts.values("shop") == values
    assert "no good: ***" in charts.cli("why", "helmchart/shop", "-n", "kube-system").stdout
    assert "no good: ***" in charts.problems()
    wait_until(lambda: "no good" in charts.cli("events", "-n", "kube-system").stdout, "an event")

    charts.cli("delete", "helmchart", "shop", "-n", "kube-system")
    wait_until(lambda: not charts.get("helmchart", "shop"), "the chart is deleted")
    assert not charts.get("configmap", "shop")


def test_a_private_registry_and_a_release_that_is_kept(charts: Charts, repository: str) -> None:
    spec = {"version": "3.0.0", "plainHTTP": True, "authSecret": {"name": "login"}}
    private = chart("private", chart=f"oci://{repository}/greeter", **spec)
    private["metadata"]["annotations"] = {"decube.io/keep-release": "true"}
    charts.apply(login("wrong"), private)
    charts.wait_for("private", "/token: the server responds with status 401")
    charts.apply(login("sesame"))
    charts.wait_for("private", "greeter-3.0.0 is deployed")
    charts.cli("delete", "helmchart", "private", "-n", "kube-system")
    wait_until(lambda: not charts.get("helmchart", "private"), "the chart is deleted")
    assert charts.get("configmap", "private")


def test_a_chart_reaches_no_denied_address_and_no_file(
    charts: Charts, repository: str, tmp_path: Path
) -> None:
    (tmp_path / "file.json").write_text('{"required": ["text-of-the-file"]}')
    with chart_repository("127.0.0.2") as (denied, requested):
        references = [{"$ref": f"file://{tmp_path}/file.json"}, {"$ref": f"http://{denied}/token"}]
        archive = chart_archive(more={"values.schema.json": json.dumps({"allOf": references})})
        charts.apply(
            chart("moved", chart=f"http://{repository}/moved?http://{denied}/charts/1.9.0.tgz"),
            chart("schema", chartContent=base64.b64encode(archive).decode()),
        )
        charts.wait_for("moved", "127.0.0.2 is a loopback address")
        charts.wait_for("schema", "is deployed")
    assert not requested


def test_a_chart_has_only_the_permissions_of_its_writer_and_its_account(charts: Charts) -> None:
    kubectl = charts.server.kubectl
    kubectl("create", "serviceaccount", "weak")
    write = ("--verb=create,delete", "--resource=helmcharts,helmchartconfigs")
    kubectl("create", "role", "charts", *write)
    use = ("--verb=create", "--resource=serviceaccounts/token", "--resource-name=weak")
    kubectl("create", "role", "weak", *use)
    for role in ("charts", "weak"):
        kubectl("create", "rolebinding", role, f"--role={role}", "--user=ada")

    def create(obj: dict[str, Any], *, is_ok: bool = False) -> str:
        return kubectl("create", "--as=ada", "-f", "-", given=json.dumps(obj), is_ok=is_ok)

    own = chart("own", "default", serviceAccountName="weak")
    assert "serviceaccounts/token" in create(chart("own", "default", serviceAccountName="strong"))
    assert "secrets" in create(own | {"spec": own["spec"] | {"valuesSecrets": [{"name": "x"}]}})
    assert "serviceaccounts/token" in create(own | {"kind": "HelmChartConfig", "spec": {}})
    config = {"kind": "HelmChartConfig", "spec": {"valuesSecrets": [{"name": "x"}]}}
    configured = chart("configured", "default", serviceAccountName="weak")
    charts.apply(chart("other", "default"), configured | config)
    assert "secrets" in create(configured)
    assert "serviceaccounts/token" in kubectl("delete", "--as=ada", "hc/other", is_ok=False)
    create(own, is_ok=True)
    assert "system:serviceaccount:default:weak" in charts.wait_for("own", "forbidden", "default")


def test_a_release_that_a_crash_left_pending_recovers(charts: Charts) -> None:
    charts.apply(chart("slow", values={"hang": True}, set={"password": "hunter2"}))
    wait_until(lambda: charts.get("job", "slow"), "Helm waits for its hook")
    assert "password" in (arguments := charts.arguments_of_helm())
    assert "hunter2" not in arguments
    charts.apply(chart("slow", values={"hang": False}))
    charts.server.kill()
    left = list((charts.server.directory / "data").glob("helm-runs/*/kubeconfig"))
    assert left
    charts.server.ensure_started()
    assert not any(file.parent.exists() for file in left), "Helm's token is removed"
    charts.wait_for("slow", "deployed as revision 2")
    interrupted = charts.get("secret", "sh.helm.release.v1.slow.v1")
    assert interrupted["metadata"]["labels"]["status"] != "pending-install"
    assert charts.get("helmchart", "first")["status"]["revision"] == 1, "nothing else ran again"


@pytest.mark.slow  # two more runs of Helm
def test_the_driver_and_the_method_of_k3s_apply(charts: Charts) -> None:
    """A chart with either field was rejected."""
    charts.apply(chart("mapped", driver="configmap", serverSide="false", forceConflicts=True))
    assert "greeter-1.0.0" in charts.wait_for("mapped", "deployed as revision 1")
    assert charts.get("configmap", "sh.helm.release.v1.mapped.v1")
    patch = ("patch", "helmchart", "mapped", "-n=kube-system", "--type=merge", "-p")
    changed = charts.server.kubectl(*patch, '{"spec": {"driver": "secret"}}', is_ok=False)
    assert "driver cannot change" in changed
    charts.server.kubectl("delete", "helmchart", "mapped", "-n=kube-system")
    assert not charts.get("configmap", "mapped")


def test_a_key_of_set_names_no_file(charts: Charts, tmp_path: Path) -> None:
    (tmp_path / "file").write_text("text")
    charts.apply(chart("keyed", set={f"a={tmp_path}/file,b": "c"}))
    charts.wait_for("keyed", "use spec.values")
    assert not charts.get("configmap", "keyed")


def test_a_failed_uninstallation_shows_no_value_of_a_deleted_secret(charts: Charts) -> None:
    hook = """{apiVersion: v1, kind: ConfigMap, metadata: {
        name: "{{ .Values.password }}", annotations: {helm.sh/hook: pre-delete}}}"""
    content = base64.b64encode(chart_archive(more={"templates/last.yaml": hook})).decode()
    stuck = chart("stuck", chartContent=content, valuesSecrets=[{"name": "stuck"}])
    charts.apply(secret("stuck", values="password: Hunter2_Hunter2"), stuck)
    charts.wait_for("stuck", "is deployed")
    charts.cli("delete", "secret", "stuck", "-n", "kube-system")
    charts.server.kubectl("delete", "hc/stuck", "-n", "kube-system", "--wait=false")
    message = charts.wait_for("stuck", "deletes only the HelmChart")
    assert ("***" in message, "Hunter2" in message) == (True, False), message


@pytest.mark.slow  # two servers, and the time until the leadership expires
def test_the_next_leader_completes_an_upgrade(tmp_path: Path) -> None:
    hook = "{{ if eq .Release.Revision 2 }}{{ $_ := set .Values `hang` true }}{{ end }}"
    more = {"templates/hook.yaml": hook + HOOK}
    content = base64.b64encode(chart_archive(more=more)).decode()
    (tmp_path / "secret").write_text("s" * 40)
    with ExitStack() as stack:
        etcd = stack.enter_context(QuickEtcd(tmp_path))
        etcd.ensure_started()
        servers = []
        for name in "ab":
            (tmp_path / name).mkdir()
            server = Orchestrator(
                tmp_path / name,
                DECUBE_NODE_ID=name,
                DECUBE_STORE_BACKEND="etcd",
                DECUBE_STORE_ENDPOINTS=etcd.etcd_address,
                DECUBE_STORE_LEADER_TTL="3s",
                DECUBE_ORCHESTRATOR_SECRET_KEY_FILE=str(tmp_path / "secret"),
                PATH=f"{Path(require('helm')).parent}:{os.environ['PATH']}",
            )
            stack.enter_context(server).ensure_started()
            servers.append(Charts(server))
        leader, other = servers
        assert other.cli("addons", "enable", "charts").returncode == 0
        other.apply(chart("shop", chartContent=content, values={"a": 1}))
        other.wait_for("shop", "deployed as revision 1")
        uid = other.get("configmap", "shop")["metadata"]["uid"]
        other.apply(chart("shop", chartContent=content, values={"a": 2}))
        wait_until(lambda: other.get("job", "shop"), "Helm waits for its hook")
        assert leader.arguments_of_helm()
        leader.server.kill()
        other.wait_for("shop", "deployed as revision 3")
        assert not leader.arguments_of_helm()
        assert other.values("shop") == {"a": 2}
        assert other.get("configmap", "shop")["metadata"]["uid"] == uid
        interrupted = other.get("secret", "sh.helm.release.v1.shop.v2")
        assert interrupted["metadata"]["labels"]["status"] == "failed"
