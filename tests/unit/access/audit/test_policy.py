"""Policy files choose what is logged, as in Kubernetes' documentation.

https://kubernetes.io/docs/tasks/debug/debug-cluster/audit/
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.access.policies import action, user

from decube.access.audit.policy import Level, default_policy, read_policy
from decube.access.permissions import PUBLIC, Attributes
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from pathlib import Path

# The example of Kubernetes' documentation.
EXAMPLE = """
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages:
  - "RequestReceived"
rules:
  - level: RequestResponse
    resources:
    - group: ""
      resources: ["pods"]
  - level: Metadata
    resources:
    - group: ""
      resources: ["pods/log", "pods/status"]
  - level: None
    resources:
    - group: ""
      resources: ["configmaps"]
      resourceNames: ["controller-leader"]
  - level: None
    users: ["system:kube-proxy"]
    verbs: ["watch"]
    resources:
    - group: ""
      resources: ["endpoints", "services"]
  - level: None
    userGroups: ["system:authenticated"]
    nonResourceURLs:
    - "/api*"
    - "/version"
  - level: Request
    resources:
    - group: ""
      resources: ["configmaps"]
    namespaces: ["kube-system"]
  - level: Metadata
    resources:
    - group: ""
      resources: ["secrets", "configmaps"]
  - level: Request
    resources:
    - group: ""
    - group: "extensions"
  - level: Metadata
    omitStages:
      - "RequestReceived"
"""


@pytest.mark.parametrize(
    ("who", "text", "namespace", "name", "level"),
    [
        ("jane", "delete pods", "x", "web", Level.REQUEST_RESPONSE),
        ("jane", "get pods/log", "x", "web", Level.METADATA),
        ("jane", "get pods/exec", "x", "web", Level.REQUEST),
        ("jane", "update configmaps", "x", "controller-leader", Level.NONE),
        ("jane", "update configmaps", "kube-system", "other", Level.REQUEST),
        ("jane", "update configmaps", "x", "other", Level.METADATA),
        ("system:kube-proxy", "watch services", "", "", Level.NONE),
        ("jane", "watch services", "", "", Level.REQUEST),
        ("jane", "get /api/v1", "", "", Level.NONE),
        ("jane", "get /metrics", "", "", Level.METADATA),
        ("jane", "get leases.decube", "", "", Level.METADATA),
    ],
)
def test_the_first_rule_that_matches_decides(  # noqa: PLR0913, PLR0917
    tmp_path: Path, who: str, text: str, namespace: str, name: str, level: Level
) -> None:
    file = tmp_path / "policy.yaml"
    file.write_text(EXAMPLE)
    assert read_policy(file).level_of(user(who), action(text, namespace, name)) is level


def test_bodies_that_are_secrets_are_never_logged() -> None:
    """A policy of level RequestResponse for everything would otherwise log new tokens."""
    policy = default_policy("request-response")
    assert policy.level_of(user("jane"), action("create pods")) is Level.REQUEST_RESPONSE
    for text in (
        "get secrets",
        "create tokens.decube",
        "create selfsubjectreviews.authentication.k8s.io",
        "create serviceaccounts/token",
        "get tokens/x.decube",
        "update jobs/secrets.decube",
        "create runs.decube",
        "create schedules.decube",
        "update executors/work.decube",
    ):
        assert policy.level_of(user("jane"), action(text)) is Level.METADATA


def test_without_a_file_everything_but_public_pages_is_logged() -> None:
    policy = default_policy("metadata")
    assert not policy.has_bodies
    assert policy.level_of(user("jane"), Attributes(PUBLIC)) is Level.NONE
    assert policy.level_of(user("jane"), action("get metrics.decube")) is Level.METADATA


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("rules: [{level: Metadata, user: [a]}]", "unknown field user - at $.rules[0]"),
        ("rules: [{level: All}]", "Invalid enum value 'All' - at $.rules[0].level"),
        ("rules: {", "is not an audit policy"),
        ("kind: Policy", "missing required field rules"),
        ("", "Expected object, got null"),
        ("rules: []\nrules: [{level: Metadata}]", 'the key "rules" is there twice (line 2'),
    ],
)
def test_a_wrong_file_is_rejected_with_the_place(tmp_path: Path, text: str, reason: str) -> None:
    file = tmp_path / "policy.yaml"
    file.write_text(text)
    with pytest.raises(Invalid) as rejected:
        read_policy(file)
    assert reason in rejected.value.message
    with pytest.raises(Invalid, match=r"cannot read .*missing\.yaml"):
        read_policy(tmp_path / "missing.yaml")


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_file_can_be_saved_by_windows(tmp_path: Path, encoding: str) -> None:
    """The server did not turn access control on with a policy in UTF-16."""
    file = tmp_path / "policy.yaml"
    file.write_bytes(EXAMPLE.replace("\n", "\r\n").encode(encoding))
    assert len(read_policy(file).rules) == 9
    file.write_bytes("rules: [] # café".encode("latin-1"))
    with pytest.raises(Invalid, match="line 1 is not valid UTF-8: save the file as UTF-8"):
        read_policy(file)
