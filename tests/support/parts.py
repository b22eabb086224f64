"""The pytest plugin for `--part NAME`, which runs the tests of one part of the product."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    import pytest

TESTS: Final = Path(__file__).resolve().parents[1]
PACKAGES_OF_PARTS: Final = {
    "orchestrator": (
        "orchestrator", "controllers", "scheduler", "apiserver", "registry", "agent", "kube",
    ),
    **{name: (name,) for name in ("jobs", "etcd_clusters", "alerts", "snapshots", "web")},
    **{
        part.parent.name: (f"api/{part.parent.name}",)
        for part in TESTS.parent.glob("src/decube/api/*/part.py")
    },
}  # fmt: skip
"""The packages of `src/decube` that make up each feature of the server."""
# A test file belongs to the first part that lists a name in its path below `tests/unit`,
# `tests/integration` and so on. The names are matched without `test_` and `.py`.
PARTS: Final = {
    "releases": "compatibility packaging installation machine_updates tour deploy pb",
    "nodes": "containers cri agent host_network dns service_proxy network_policies policies "
    "node_state disk_images runtime_reports conformance/docker",
    "apiserver": "conformance/orchestrator apiserver registry kube",
    "orchestrator": "orchestrator controllers scheduler reconcile conformance_lab object_transfer "
    "images cluster_images applications databases backups drains replicas plans operations",
    "jobs": "jobs executor",
    "etcd-clusters": "etcd_clusters growth",
    "web": "web",
    "alerts": "alerts notifications",
    "tables": "tables db",
    "snapshots": "snapshots archives",
    "replication": "replication leadership election migrate",
    "access": "access keyring tls etcd_users",
    "etcd": "differential etcd_bugs etcd_files etcdctl gateway coordination conformance/kubernetes "
    "conformance/leases conformance/metrics conformance/watches clients crowd hostile programs",
    "cli": "cli client dev doctor manual",
    "daemon": "daemon config kit system support ports soak bench_page",
    "store": "store store_embedded store_remote store_postgres store_tikv crash robustness objects",
    "rest": "rest grpc serving api model services",
}


def part_of(file: Path) -> str | None:
    """Return the part that a test file belongs to."""
    names = [name.removeprefix("test_") for name in file.relative_to(TESTS).with_suffix("").parts]
    # A directory decides before the name of the file does.
    for path in ("/".join(names[:-1]), "/".join(names)):
        for part, patterns in PARTS.items():
            if any(f"/{pattern}/" in f"/{path}/" for pattern in patterns.split()):
                return part
    return None


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add `--part`."""
    parser.addoption("--part", choices=sorted(PARTS), help="run only the tests of this part")


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Leave out the files of other parts, without importing them."""
    part = config.getoption("part")
    if part and collection_path.match("test_*.py") and part_of(collection_path) != part:
        return True
    return None
