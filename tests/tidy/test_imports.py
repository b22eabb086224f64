"""Imports of the extension module, which import-linter ignores because it is not a Python file."""

from __future__ import annotations

import ast
from pathlib import Path

SOURCE = Path(__file__).resolve().parents[2] / "src" / "decube"


def imported(path: Path) -> set[str]:
    names: set[str] = set()
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.Import):
            names |= {alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom) and node.module is not None:
            names |= {node.module} | {f"{node.module}.{alias.name}" for alias in node.names}
    return names


BRIDGES = (
    "store/",
    "kit/grpc/transport.py",
    "kit/grpc/unary_server.py",
    "kit/process/memory.py",
    "objects/cache_compression.py",
    "etcd_clusters/peers/gossip.py",
    "kube/schema/",
    "registry/patches/managed/typed_values.py",
    "scheduler/cache/node_arrays.py",
    "serving/certificate.py",
    "serving/rest/transport/",
)


def test_only_the_bridges_import_the_extension_module() -> None:
    importers = {
        str(path.relative_to(SOURCE))
        for path in SOURCE.rglob("*.py")
        if "decube._native" in imported(path)
    }
    assert importers, "nobody imports it: this test looks in the wrong place"
    outside = {name for name in importers if not name.startswith(BRIDGES)}
    assert not outside
