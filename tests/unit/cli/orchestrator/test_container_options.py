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
    "typed", ["a -- -v", "a sh -c date", "-- a -v", "a -- --replica 1", "a rsync --dry-run"]
)
def test_the_container_gets_later_options(typed: str, tmp_path: Path) -> None:
    errors = errors_of_run(typed, tmp_path)
    assert "option" not in errors.replace(str(tmp_path), "")
    assert "absent" in errors


@pytest.mark.parametrize(
    "typed", ["a -v", "a --replica 2", "a -it -- sh", "a -v --port 1", "a --image b -v"]
)
def test_an_unknown_option_after_the_image_is_rejected(typed: str, tmp_path: Path) -> None:
    errors = errors_of_run(typed, tmp_path)
    assert ("unknown option" in errors, "stand after --" in errors) == (True, True), errors
