"""A path that cannot be examined is not an absent one."""

lazy from collections.abc import Callable
lazy from pathlib import Path

import pytest

from decube.kit.presence import directory_exists, file_exists, path_exists

CHECKS = (path_exists, directory_exists, file_exists)


def test_each_kind_of_path_is_told_apart(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    (tmp_path / "dangling").symlink_to("absent")
    expected = {".": [True, True, False], "file": [True, False, True]}
    expected |= dict.fromkeys(("absent", "dangling", "file/below"), [False] * 3)
    assert {name: [check(tmp_path / name) for check in CHECKS] for name in expected} == expected


@pytest.mark.parametrize("check", CHECKS)
def test_another_error_is_raised(tmp_path: Path, check: Callable[[Path], bool]) -> None:
    with pytest.raises(OSError, match="too long"):
        check(tmp_path / ("x" * 300))
