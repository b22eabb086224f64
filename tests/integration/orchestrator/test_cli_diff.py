"""`decube diff` shows what `decube apply` then does, on a real server."""

from __future__ import annotations

import json
from base64 import b64encode
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from tests.support.cli import InnerCli
    from tests.support.orchestrator.server import Orchestrator

SERVICE = """
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80}]}
"""


def secret(name: str, namespace: str = "default", **values: object) -> str:
    metadata = {"name": name, "namespace": namespace}
    return json.dumps(
        {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": values}
    )


def changed_lines(diff: str) -> list[str]:
    return [line for line in diff.splitlines() if line.startswith(("- ", "+ "))]


@pytest.mark.parametrize("creator", ["decube", "kubectl"])
def test_values_of_a_secret_are_hidden_and_its_keys_follow_the_file(
    cli: InnerCli, server: Orchestrator, creator: str
) -> None:
    first = secret(creator, changed="hunter2", kept="hunter3", removed="hunter4")
    if creator == "decube":
        assert cli("apply", "-f", "-", typed=first).returncode == 0
    else:
        server.kubectl("apply", "-f", "-", given=first)
    second = secret(creator, added="hunter5", changed="hunter6", kept="hunter3")
    diff = cli("diff", "-f", "-", typed=second).stdout
    assert changed_lines(diff) == [
        "-  changed: '*** (before)'",
        "+  added: '***'",
        "+  changed: '*** (after)'",
        "-  removed: '***'",
    ]
    assert "hunter" not in diff
    assert b64encode(b"hunter").decode() not in diff
    assert cli("apply", "-f", "-", typed=second).returncode == 0
    stored = server.kubectl("get", "secret", creator, "-o", "jsonpath={.data}")
    assert json.loads(stored).keys() == {"added", "changed", "kept"}


def test_string_data_replaces_the_value_of_another_program(
    cli: InnerCli, server: Orchestrator
) -> None:
    server.kubectl("create", "secret", "generic", "rotated", "--from-literal=key=old")
    done = cli("apply", "-f", "-", typed=secret("rotated", key="new"))
    assert done.stdout == "secret/rotated configured\n", done.stderr
    stored = server.kubectl("get", "secret", "rotated", "-o", "jsonpath={.data.key}")
    assert stored == b64encode(b"new").decode()


def test_a_wrong_value_of_a_secret_is_named(cli: InnerCli) -> None:
    done = cli("apply", "-f", "-", typed=secret("wrong", port=80))
    assert (done.returncode, "stringData" in done.stderr) == (2, True), done.stderr


def test_annotations_that_are_no_map_are_rejected(cli: InnerCli) -> None:
    text = "{apiVersion: v1, kind: ConfigMap, metadata: {name: annotated, annotations: %s}}"
    assert cli("apply", "-f", "-", typed=text % "{a: b}").returncode == 0
    done = cli("apply", "-f", "-", typed=text % "5")
    assert (done.returncode, "annotations" in done.stderr) == (2, True), done.stderr


def test_new_owners_and_another_order_of_fields_are_no_change(
    cli: InnerCli, server: Orchestrator
) -> None:
    server.kubectl("apply", "-f", "-", given=SERVICE)
    diff = cli("diff", "-f", "-", typed=SERVICE)
    assert (diff.returncode, diff.stdout) == (0, "")
    assert cli("apply", "-f", "-", typed=SERVICE).stdout == "service/web unchanged\n"


@pytest.mark.role("cluster-admin")
def test_a_dry_run_accepts_objects_that_follow_their_namespace(cli: InnerCli) -> None:
    inner = secret("inner", "new", password="hunter2")  # noqa: S106 - an example
    text = f"{{apiVersion: v1, kind: Namespace, metadata: {{name: new}}}}\n---\n{inner}"
    assert cli("apply", "--dry-run", "-f", "-", typed=text).stdout.splitlines() == [
        "namespace/new created (dry run)",
        "secret/inner created (dry run)",
    ]
    assert "+  password: '***'" in cli("diff", "-f", "-", typed=text).stdout
    assert cli("diff", "-f", "-", typed=inner).returncode == 3


@pytest.mark.parametrize(
    ("command", "text", "message"),
    [
        ("diff", SERVICE.replace("ports", "port"), "service/web: .spec.port: field not declared"),
        ("apply", "{name: report, comand: [date]}", "a job needs command"),
        ("jobs create", SERVICE, "`decube apply -f FILE`"),
    ],
)
def test_a_wrong_file_is_neither_a_difference_nor_an_internal_error(
    cli: InnerCli, command: str, text: str, message: str
) -> None:
    done = cli(*command.split(), "-f", "-", typed=text)
    assert (done.returncode, message in done.stderr) == (2, True), done.stderr


def test_a_repeated_object_is_read_after_its_first_write(cli: InnerCli) -> None:
    text = "\n---\n".join(secret("repeated", key=value) for value in "aab")
    results = cli("apply", "-f", "-", typed=text).stdout.split()[1::2]
    assert results == ["created", "unchanged", "configured"]
