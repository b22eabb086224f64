"""Deletes directories whose content a pod has chosen."""

from __future__ import annotations

import errno
import shutil
import subprocess
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pathlib import Path


def remove_tree(path: Path, *, ignore_errors: bool = False) -> None:
    """Like `shutil.rmtree`, but for any depth. It blocks, and raises `OSError`."""
    errors: list[BaseException] = []
    shutil.rmtree(path, onexc=lambda _function, _path, error: errors.append(error))
    # It needs a descriptor for each level.
    if any(isinstance(error, OSError) and error.errno == errno.EMFILE for error in errors):
        done = subprocess.run(["rm", "-rf", "--", path], capture_output=True, check=False)  # noqa: S603, S607
        left = OSError(errno.ENOTEMPTY, "`rm -rf` has left files in it", str(path))
        errors = [left] if done.returncode else []
    if errors and not ignore_errors:
        raise errors[0]
