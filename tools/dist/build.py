"""Builds the release of one architecture for users: with the wheel for an old glibc."""

from __future__ import annotations

import tempfile
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from tools.dist.layers import CACHE, BuildError
from tools.dist.portability import find_portability_problems
from tools.dist.release import assemble_release
from tools.dist.wheel import add_wheel, build_wheel

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tools.dist.architectures import Architecture
    from tools.dist.release import Release


@contextmanager
def portable_release(
    architecture: Architecture, time: str, *, is_final: bool = False
) -> Iterator[tuple[Release, Path]]:
    """Yield a release and its wheel, in a temporary directory. Raises `BuildError`."""
    CACHE.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=".partial-", dir=CACHE) as scratch:
        wheel = build_wheel(Path(scratch), architecture, None if is_final else time)
        add_decube = partial(add_wheel, wheel=wheel, architecture=architecture)
        release = assemble_release(Path(scratch), architecture, time, add_decube, is_final=is_final)
        if problems := list(find_portability_problems(release.directory, architecture)):
            raise BuildError("\n  ".join(["the release would not run everywhere:", *problems]))
        yield release, wheel
