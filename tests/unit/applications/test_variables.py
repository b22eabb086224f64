"""The rules of variables that need neither the loader nor a server."""

from __future__ import annotations

import subprocess
from typing import TYPE_CHECKING

import pytest

from decube.applications.compose.outline import Outline
from decube.applications.variables.precedence import Decision
from decube.applications.variables.types import StoredVariables, Variable
from decube.kube.docker.hidden_commands import hidden_command, variables_of_command

if TYPE_CHECKING:
    from pathlib import Path

    from decube.applications.variables.types import Origin


@pytest.mark.parametrize(
    ("origin", "user", "local", "outcome"),
    [
        ("git", "bob", Variable("new", "git"), "changes"),
        ("git", "ann", Variable("", "git"), "conflicts"),
        ("git", "ann", Variable("new", "file"), "conflicts"),
        ("file", "ann", Variable("new", "git"), "conflicts"),
        ("file", "ann", Variable("new", "shell"), "conflicts"),
        ("shell", "ann", Variable("new", "shell"), "changes"),
        ("shell", "bob", Variable("new", "shell"), "conflicts"),
        ("set", "ann", Variable("new", "shell"), "overridden"),
    ],
)
def test_only_its_own_source_replaces_a_value(
    origin: Origin, user: str, local: Variable, outcome: str
) -> None:
    decision = Decision(StoredVariables({"A": Variable("old", origin, user)}, user="ann"))
    decision.offer({"A": local})
    assert list(getattr(decision, outcome)) == ["A"]
    assert decision.values() == {"A": "new" if outcome == "changes" else "old"}


def test_env_files_are_merged_as_compose_merges_them(tmp_path: Path) -> None:
    files = {
        "a.yaml": """
        x-common: &common {env_file: common.env}
        services:
          own: {env_file: own.env, <<: *common}
          added: {<<: *common, extends: {file: base/b.yaml, service: base}}
          replaced: *common
          reset: *common
        """,
        "base/b.yaml": "services: {base: {env_file: '${STAGE:-dev}.env', environment: [KEY]}}",
        "c.yaml": """
        services:
          added: {env_file: [more.env], ports: !override ["$$A:${PORT}"]}
          replaced: {env_file: !override [more.env]}
          reset: {env_file: !reset []}
        """,
    }
    (tmp_path / "base").mkdir()
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    outline = Outline([tmp_path / "a.yaml", tmp_path / "c.yaml"], {})
    assert {key: [f.name for f in found.env_files] for key, found in outline.services.items()} == {
        "own": ["own.env"],
        "added": ["base/dev.env", "common.env", "more.env"],
        "replaced": ["more.env"],
        "reset": [],
    }
    assert outline.names == {"KEY", "PORT", "STAGE"}


def test_a_shell_and_the_agent_read_a_hidden_command_alike() -> None:
    words = {"COMPOSE_VALUE_0": "/bin/echo", "COMPOSE_VALUE_1": "a  $b *"}
    command = hidden_command(list(words))
    assert subprocess.check_output(command, env=words, text=True) == "a  $b *\n"
    assert variables_of_command(command) == list(words)
    assert variables_of_command(["/bin/sh", "-c", 'exec "$HOME"']) == []


def test_a_file_with_the_same_value_leaves_it_to_the_shell_of_another_user() -> None:
    """A colleague's deployment made the next change by a pipeline a conflict."""
    decision = Decision(StoredVariables({"A": Variable("old", "shell", "pipeline")}, user="ann"))
    decision.offer({"A": Variable("old", "file", files=("mark",))})
    assert (decision.changes, decision.conflicts) == ({}, [])
