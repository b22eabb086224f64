"""The version of the product."""

from __future__ import annotations

import functools
import sys
from pathlib import Path


@functools.cache
def product_version() -> str:
    """Return the installed version, from the name of the package's `.dist-info` directory."""
    # `importlib.metadata` would take more time than opening a store, and a megabyte of memory.
    for directory in sys.path:
        for installed in Path(directory).glob("decube*-*.dist-info"):
            name, _, version = installed.stem.partition("-")
            if name in ("decube", "decube_client"):
                return version
    return "unknown"
