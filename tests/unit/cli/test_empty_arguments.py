"""Empty arguments that select the default, as they did in a9347073."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Any

import pytest

from decube.cli.command_list import app
from decube.cli.empty_arguments import _BY_COMMAND


def parsed(line: str) -> dict[str, Any]:
    """Return the values that the command gets, with the fields of its sets of options."""
    words = shlex.split(line)
    _, bound, _ = app.parse_args(words, exit_on_error=False)
    bound.apply_defaults()
    values = dict(bound.arguments)
    for name, value in bound.arguments.items():
        if hasattr(value, "__dataclass_fields__"):
            values[name] = vars(value)
    return values


@pytest.mark.parametrize(
    ("command", "empty"),
    [
        ("status", "--address ''"),
        ("health", "--address="),
        ("health", "--data-dir ''"),
        ("get pods", "--kubeconfig ''"),
        ("whoami", "--cacert="),
        ("config check", "--config ''"),
        ("cluster run", "-c ''"),
        ("kv put a b", "--lease ''"),
        ("kv get a", "--endpoints ,"),
        ("kv lease grant 5", "--endpoints ''"),
        ("leases create me", "--name ''"),
        ("leases renew a", "--ttl ''"),
        ("jobs schedule create a b --cron @daily", "--time-zone ''"),
        ("jobs schedule create a b --cron @daily", "--at ''"),
        ("jobs describe --job-name a", "''"),
        ("access can-i get pods", "--as ''"),
        ("access can-i get pods", "''"),
        ("access can-i get pods --as eve --as-group a", "--as-group ''"),
        ("access grant view --user eve", "--group ''"),
        ("access tokens create --signed --service web", "--executor ''"),
        ("executor start", "--server ''"),
        ("agent", "--static-pods ''"),
        ("agent", "--data-dir ''"),
        ("run nginx", "--name ''"),
        ("snapshots download a", "''"),
    ],
)
def test_an_empty_argument_selects_the_default_with_a_warning(
    command: str,
    empty: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.chdir(tmp_path)
    assert parsed(f"{command} {empty}") == parsed(command)
    assert capsys.readouterr().err.count("is empty, so the default is used") == 1


def test_an_empty_address_leaves_the_choice_to_the_variable(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("DECUBE_ADDRESS", "example.org:1")
    assert parsed("status --address ''") == parsed("status --address example.org:1")


@pytest.mark.parametrize(
    ("command", "file"),
    [("agent", "kubeconfig"), ("executor start", "instance"), ("health", "decube.lock")],
)
def test_an_empty_data_directory_is_the_current_one_if_that_has_the_data(
    command: str, file: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """a9347073 kept it there, so an agent would lose its identity and its volumes."""
    monkeypatch.chdir(tmp_path)
    Path(file).touch()
    assert parsed(f"{command} --data-dir ''")["data_dir"] == Path()


def test_the_listed_arguments_exist_and_have_a_default() -> None:
    for command, names in _BY_COMMAND.items():
        words = command.split()
        *_, found = app.parse_commands(words)[1]
        arguments = found.assemble_argument_collection()
        assert set(names) <= {argument.name for argument in arguments if not argument.required}
