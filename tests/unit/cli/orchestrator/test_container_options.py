"""Options directly after the image of `decube run`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.cli import InnerCli

if TYPE_CHECKING:
    from pathlib import Path


def errors_of_run(typed: str, directory: Path) -> str:
    """Without a kubeconfig, the command ends after it has accepted its arguments."""
    return InnerCli()("run", "--kubeconfig", str(directory / "absent"), *typed.split()).stderr


@pytest.mark.parametrize(
    "typed",
    [
        "a -v",
        "a --config=x",
        "a --version",
        "a --host x",
        "a --import",
        "redis --replicaof primary 6379",
        "a --sort name",
        "a -v -- b",
        "a -v --port 1",
    ],
)
def test_the_container_gets_an_unknown_option_with_a_warning(typed: str, tmp_path: Path) -> None:
    """a9347073 passed it on, and 039e062e rejected it."""
    errors = errors_of_run(typed, tmp_path)
    assert f'warning: "{typed.split()[1]}" is no option' in errors
    assert "absent" in errors


@pytest.mark.parametrize(
    "typed", ["a -- -v", "a sh -c date", "-- a -v", "a -- --replica 1", "a rsync --dry-run"]
)
def test_later_options_need_no_warning(typed: str, tmp_path: Path) -> None:
    errors = errors_of_run(typed, tmp_path)
    assert "option" not in errors.replace(str(tmp_path), "")
    assert "absent" in errors


@pytest.mark.parametrize(
    ("typed", "hint"),
    [
        ("a --replica 2", "did you mean --replicas?"),
        ("a --replicas2", "did you mean --replicas?"),
        ("a -replicas 2", "did you mean --replicas?"),
        ("a --prot=80", "did you mean --port?"),
        ("a --Name b", "did you mean --name?"),
        ("a --imgae b", "did you mean --image?"),
        ("a --kubeconf b", "did you mean --kubeconfig?"),
        ("a --image b -v", "stand after --"),
        ("a -v --image b", "stand after --"),
        ("a --dry-run", "`kubectl run` has it"),
        ("a -l app=web --dry-run=client -o yaml", "`kubectl run` has it"),
        ("a -it -- sh", "`kubectl run` has it"),
        ("a --context staging", "`kubectl run` has it"),
    ],
)
def test_an_option_that_is_meant_for_run_is_rejected(typed: str, hint: str, tmp_path: Path) -> None:
    errors = errors_of_run(typed, tmp_path)
    assert ("unknown option" in errors, hint in errors) == (True, True), errors
