"""The output of `helm template` is planned as the upgrade that the real Helm then makes."""

from __future__ import annotations

import json
import subprocess
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.server import Orchestrator
from tests.support.plan_clusters import manifest, service, workload
from tests.support.tools import require
from tests.support.users import logged_in

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = [pytest.mark.slow, pytest.mark.requires("helm")]
SAFE, HARM = 40, 41


def write_chart(chart: Path) -> None:
    web = workload("web", 2, image="web:{{ .Values.tag }}")
    backend = {"service": {"name": "web", "port": {"number": 80}}}
    site = manifest("networking.k8s.io/v1", "Ingress", "web", spec={"defaultBackend": backend})
    pod = {"restartPolicy": "Never", "containers": [{"name": "test", "image": "test"}]}
    hook = manifest("v1", "Pod", "check", spec=pod)
    hook["metadata"]["annotations"] = {"helm.sh/hook": "test"}
    kept = manifest("v1", "ConfigMap", "kept")
    kept["metadata"]["annotations"] = {"helm.sh/resource-policy": "keep"}
    settings = json.dumps(manifest("v1", "ConfigMap", "settings", data="DATA"))
    conditional = {"site": site, "kept": kept, "foreign": manifest("v1", "ConfigMap", "foreign")}
    templates = {
        "web": json.dumps(web),
        "service": json.dumps(service("web")),
        "hook": json.dumps(hook),
        "settings": settings.replace('"DATA"', "{{ toJson .Values.data }} "),
        **{
            name: f"{{{{ if .Values.{name} }}}}\n{json.dumps(obj)}\n{{{{ end }}}}"
            for name, obj in conditional.items()
        },
    }
    (chart / "templates").mkdir(parents=True)
    (chart / "Chart.yaml").write_text("{apiVersion: v2, name: shop, version: 1.0.0}")
    (chart / "values.yaml").write_text("{tag: one, site: true, kept: true, data: {a: b, c: d}}")
    for name, text in templates.items():
        (chart / "templates" / f"{name}.yaml").write_text(text)


@pytest.mark.timeout(600)
@pytest.mark.parametrize("is_server_side", ["true", "false"])
def test_an_upgrade_is_planned_as_helm_makes_it(tmp_path: Path, is_server_side: str) -> None:
    """A new tag was a conflict, a dropped Ingress was no change, and hooks counted as pods."""
    write_chart(chart := tmp_path / "chart")
    with Orchestrator(tmp_path) as server:
        server.ensure_started()
        cli = logged_in(server, "edit", "default")

        def helm(verb: str, *options: str) -> str:
            command = [require("helm"), verb, "shop", chart, *options]
            variables = {"KUBECONFIG": str(server.kubeconfig), "HOME": str(tmp_path)}
            return subprocess.check_output(command, env=variables, text=True)

        def plan(values: str) -> tuple[int, set[str]]:
            done = cli("plan", "-f", "-", "-o", "json", typed=helm("template", "--set", values))
            assert done.stdout, done
            entries = json.loads(done.stdout)["entries"]
            return done.returncode, {f"{e['subject']['name']} {e['reason']}" for e in entries}

        with server.simulated_nodes(1):
            helm("install", f"--server-side={is_server_side}")
            server.kubectl("rollout", "status", "deployment/web")
            server.kubectl("create", "configmap", "foreign")
            assert plan("kept=false") == (0, set())
            changed = {"web Configured", "web PodsChanged", "settings Configured"}
            assert plan("tag=two,data.c=null") == (SAFE, changed)
            lost = {"web Deleted", "web HostLost", "foreign Conflict"}
            assert plan("site=false,foreign=true") == (HARM, lost)

            helm("upgrade", "--set", values := "tag=two,data.c=null,site=false,kept=false")
            server.kubectl("rollout", "status", "deployment/web")
            assert plan(values) == (0, set())
            assert "kept" in server.kubectl("get", "configmaps")
