"""A running cluster recovers from mistakes of its administrators, or says what blocks it."""

from __future__ import annotations

import json
from contextlib import closing
from typing import TYPE_CHECKING

from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.orchestrator.server import Orchestrator
from tests.support.users import executor_login, logged_in, turn_on_access_control
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path

_DENY_DELETIONS = """
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: keep}
spec:
  matchConstraints:
    resourceRules:
    - {apiGroups: [""], apiVersions: [v1], operations: [DELETE], resources: [secrets]}
  validations: [{expression: "false", message: secrets stay}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: keep}
spec: {policyName: keep, validationActions: [Deny]}
"""
_LEFTOVER_WEBHOOK = """
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: leftover}
webhooks:
- name: a.example.org
  admissionReviewVersions: [v1]
  sideEffects: None
  clientConfig: {service: {namespace: uninstalled, name: a}}
  rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]
"""


def test_the_webhook_of_an_uninstalled_addon_is_a_problem(tmp_path: Path) -> None:
    with Orchestrator(tmp_path) as server:
        server.ensure_started()
        server.kubectl("create", "-f", "-", given=_LEFTOVER_WEBHOOK)
        found = logged_in(server, "cluster-admin")("doctor", "cluster/workloads")
        assert "rejects all requests for the webhook a.example.org" in found.stdout
        assert "decube delete validatingwebhookconfiguration/leftover" in found.stdout


def test_a_restart_without_the_orchestrator_warns(tmp_path: Path) -> None:
    """Clients only said "connection refused", as if the cluster were lost."""
    with Orchestrator(tmp_path) as server:
        server.ensure_started()
        server.stop()
        assert "which is off now" not in server.log.read_text()
        server.command.remove("--orchestrator")
        server.ensure_started()
        server.wait_until_written(server.log, "start it with --orchestrator")


def test_the_namespace_of_node_leases_and_the_dns_service_come_back(tmp_path: Path) -> None:
    """Without `kube-node-lease`, all nodes were not ready until the server restarted."""
    with Orchestrator(tmp_path) as server:
        server.ensure_started()
        server.kubectl("delete", "service/kube-dns", "-n", "kube-system")
        server.kubectl("delete", "namespace/kube-node-lease")
        server.kubectl("wait", "--for=create", "namespace/kube-node-lease", "--timeout=50s")
        server.kubectl("wait", "--for=create", "service/kube-dns", "-n", "kube-system")


def test_a_namespace_names_the_rejection_that_blocks_its_deletion(tmp_path: Path) -> None:
    with Orchestrator(tmp_path) as server:
        server.ensure_started()
        server.kubectl("create", "-f", "-", given=_DENY_DELETIONS)
        server.kubectl("create", "namespace", "a")
        server.kubectl("create", "-n=a", "secret", "generic", "a")
        server.kubectl("delete", "namespace/a", "--wait=false")
        server.kubectl("wait", "namespace/a", "--for=condition=NamespaceDeletionContentFailure")
        status = server.kubectl("get", "namespace/a", "-o=jsonpath={.status}")
        assert "secrets stay" in status
        assert "secrets. has 1 resource instances" in status
        server.kubectl("delete", "-f", "-", given=_DENY_DELETIONS)
        server.kubectl("wait", "namespace/a", "--for=delete")


def test_health_reports_logs_of_runs_that_cannot_be_saved(tmp_path: Path) -> None:
    logs = tmp_path / "logs"
    logs.touch()
    with (
        Orchestrator(tmp_path, DECUBE_JOBS_LOG_LOCATION=str(logs)) as server,
        closing(ExecutorProcess(tmp_path / "executor", server.rest_address)) as executor,
    ):
        server.ensure_started()
        turn_on_access_control(server)
        executor.start(*executor_login(server, executor.name))
        decube = logged_in(server, "admin")
        job = json.dumps({"name": "a", "command": ["echo", "a"]})
        assert decube("jobs", "create", "-f", "-", typed=job).returncode == 0
        assert decube("jobs", "run", "a").returncode == 0
        wait_until(
            lambda: "jobs.log_location" in server.get_from_rest_port("/health").text, "a report"
        )
        logs.unlink()
        wait_until(lambda: '"healthy"' in server.get_from_rest_port("/health").text, "healthy")
