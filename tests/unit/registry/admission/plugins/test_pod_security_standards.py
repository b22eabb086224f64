"""Rules of the Pod Security Standards that are newer than the kube-apiserver of the tests."""

from __future__ import annotations

import pytest

from decube.registry.admission.plugins.pod_security_standards import find_pod_security_violations

ALL_REASONS = ["procMount", "runAsNonRoot != true", "runAsUser=0"]


@pytest.mark.parametrize(
    ("level", "version", "host_users", "reasons"),
    [
        ("baseline", 35, False, []),
        ("baseline", 35, True, ["procMount"]),
        ("restricted", 35, False, ["procMount"]),
        ("restricted", 35, True, ALL_REASONS),
        ("restricted", 34, False, ALL_REASONS),
    ],
)
def test_a_pod_may_be_root_in_its_user_namespace(
    level: str, version: int, reasons: list[str], *, host_users: bool
) -> None:
    """`hostUsers: false` made no difference."""
    context = {
        "allowPrivilegeEscalation": False,
        "capabilities": {"drop": ["ALL"]},
        "procMount": "Unmasked",
        "runAsUser": 0,
        "seccompProfile": {"type": "RuntimeDefault"},
    }
    spec = {"hostUsers": host_users, "containers": [{"name": "a", "securityContext": context}]}
    violations = find_pod_security_violations({"metadata": {}, "spec": spec}, level, version)
    assert [violation.reason for violation in violations] == reasons
