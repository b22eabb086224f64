"""Pod Security, policies for connections, and less common requests, as kubectl shows them."""

from __future__ import annotations

import json
import subprocess
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.server import Orchestrator
from tests.support.tools import require
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator

ADMISSION = "admissionregistration.k8s.io/v1"


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path_factory.mktemp("orchestrator")) as opened:
        opened.ensure_started()
        opened.kubectl("run", "old", "--image=any", "--privileged")
        yield opened


def warnings(server: Orchestrator, *arguments: str, given: str = "") -> str:
    """Return what a successful command warns of."""
    return subprocess.run(
        [require("kubectl"), *arguments],
        input=given,
        capture_output=True,
        text=True,
        env=server.client_environment(),
        timeout=60,
        check=True,
    ).stderr


def test_a_namespace_enforces_its_standard(server: Orchestrator) -> None:
    label = "pod-security.kubernetes.io/enforce=restricted"
    found = warnings(server, "label", "namespace", "default", label)
    assert 'violate the new PodSecurity enforce level "restricted:latest"' in found
    assert "old: privileged, allowPrivilegeEscalation != false" in found
    server.kubectl("label", "pod", "old", "may=stay")
    for rejected in (("set", "image", "pod/old", "old=new"), ("debug", "old", "--image=any")):
        assert "violates PodSecurity" in server.kubectl(*rejected, is_ok=False)
    found = warnings(server, "create", "deployment", "web", "--image=any")
    assert 'would violate PodSecurity "restricted:latest"' in found
    wait_until(lambda: "violates PodSecurity" in server.kubectl("events"), "its pods are refused")
    assert server.kubectl("get", "pods", "-o=name").split() == ["pod/old"]


def test_policies_review_commands_in_containers(server: Orchestrator) -> None:
    """Rules with the operation CONNECT had no effect."""
    rule = {
        "apiGroups": [""],
        "apiVersions": ["v1"],
        "operations": ["CONNECT"],
        "resources": ["pods/exec"],
    }
    check = "request.name != 'old' || object.command != ['sh', '-i']"
    specs = {
        "ValidatingAdmissionPolicy": {
            "matchConstraints": {"resourceRules": [rule]},
            "validations": [{"expression": check, "message": "no shells"}],
        },
        "ValidatingAdmissionPolicyBinding": {"policyName": "exec", "validationActions": ["Deny"]},
    }
    items = [
        {"apiVersion": ADMISSION, "kind": kind, "metadata": {"name": "exec"}, "spec": spec}
        for kind, spec in specs.items()
    ]
    server.kubectl("create", "-f-", given="\n".join(map(json.dumps, items)))
    assert "no shells" in server.kubectl("exec", "old", "--", "sh", "-i", is_ok=False)
    assert "does not have a host" in server.kubectl("exec", "old", "--", "date", is_ok=False)


def test_an_api_service_without_its_service_does_not_block_discovery(server: Orchestrator) -> None:
    spec = {
        "group": "example.com",
        "version": "v1",
        "groupPriorityMinimum": 100,
        "versionPriority": 100,
        "service": {"namespace": "default", "name": "other"},
    }
    item = {
        "apiVersion": "apiregistration.k8s.io/v1",
        "kind": "APIService",
        "metadata": {"name": "v1.example.com"},
        "spec": spec,
    }
    server.kubectl("apply", "-f-", given=json.dumps(item))
    server.kubectl("wait", "--for=condition=Available=False", "apiservice/v1.example.com")
    assert "False (ServiceNotFound)" in server.kubectl("get", "apiservices")
    server.kubectl("delete", "apiservice", "v1.example.com")
    server.kubectl("wait", "--for=condition=Available", "apiservice/v1.apps", "apiservice/v1.")


def test_a_resize_keeps_the_qos_class(server: Orchestrator) -> None:
    patch = {"spec": {"containers": [{"name": "old", "resources": {"requests": {"cpu": "1"}}}]}}
    resize = ("patch", "pod", "old", "--subresource=resize", "-p", json.dumps(patch))
    assert "QOS Class may not change" in server.kubectl(*resize, is_ok=False)


def test_a_scale_is_shown_with_its_numbers(server: Orchestrator) -> None:
    server.kubectl("create", "deployment", "none", "--image=any", "--replicas=0")
    shown = server.kubectl("get", "deployment", "none", "--subresource=scale").split()
    assert shown[:7] == ["NAME", "DESIRED", "AVAILABLE", "AGE", "none", "0", "0"]
