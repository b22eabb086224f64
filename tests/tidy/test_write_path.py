"""Only the registry's commit writes the keys of Kubernetes objects.

A module can write one only if it knows a kind, so all modules are checked that import the
registry, Kubernetes' kinds or the RBAC kinds. None may construct a `Put`, a `Delete`, or an
`Objects` or `Table`, which write for it, unless it is listed here.
"""

from __future__ import annotations

import ast
from functools import cache
from typing import TYPE_CHECKING

from tests.tidy.test_size import tracked

from decube import registry
from decube.access.authorization import kinds as rbac_kinds
from decube.kube import kinds
from decube.objects.objects import Objects
from decube.store.table import Table
from decube.store.types import Delete, Put

if TYPE_CHECKING:
    from pathlib import Path

WRITERS = {
    # Commit, and the parts of its transaction.
    "registry/commit.py": "the objects",
    "registry/reservations.py": "reservations and IPAddresses",
    "registry/quotas/write_queue.py": "the usage of ResourceQuotas",
    # Access control works without the orchestrator; test_rbac_of_both_apis.py compares the two.
    "access_control/policies.py": "roles and bindings of the REST API",
    "access/authorization/grants.py": "the bindings of `decube access grant`",
    "access/authorization/built_in.py": "DeCube's built-in roles and bindings",
    "access/authorization/kubernetes_policies.py": "Kubernetes' built-in roles and bindings",
    "access/planted_grants.py": "revokes bindings that were written while the API was open",
    # Damaged rows, which the registry cannot read.
    "cli/store/repair.py": "`decube store repair`",
    # A restored store, before a server has opened it.
    "backups/recovery/preparation.py": "the state that the lost machines had reported",
    # Only the copy of a cluster, in memory.
    "plans/sandbox/volume_moves.py": "the immutable node affinity of a volume that a plan moves",
    # Keys that are no objects.
    "registry/admission/plugins/teams.py": "the version of all teams, which it hands to commit",
    "backups/server/restoring/last_guards.py": "the guards that a deleted namespace had",
    "applications/projects/trust.py": "the hashes of revisions that have run",
    "registry/networks.py": "the networks of the cluster",
    "orchestrator/bootstrap.py": "the secret of the cluster",
    "orchestrator/renewal_forwarding.py": "renewals of node Leases, for the other servers",
    "daemon/envtest/api_server.py": "the secret of the cluster",
}
"""By the end of the path, with what each writes."""
KNOWS_KEYS = (registry.__name__, kinds.__name__, rbac_kinds.__name__)
WRITING_CLASSES = {Put.__name__, Delete.__name__, Objects.__name__, Table.__name__}


def constructs_writes(source: str) -> bool:
    """Return whether a module that knows the keys of objects constructs a write."""
    tree = ast.parse(source)
    imports = {
        alias.asname or alias.name: f"{getattr(node, 'module', '')}.{alias.name}".lstrip(".")
        for node in ast.walk(tree)
        if isinstance(node, ast.Import | ast.ImportFrom)
        for alias in node.names
    }
    if not any(name.startswith(KNOWS_KEYS) for name in imports.values()):
        return False
    called = (ast.unparse(node.func) for node in ast.walk(tree) if isinstance(node, ast.Call))
    names = (name.partition("[")[0] for name in called)
    return any(imports.get(name, name).rpartition(".")[2] in WRITING_CLASSES for name in names)


@cache
def writing_modules() -> list[Path]:
    sources = {path: path.read_text() for path in tracked("src/*.py")}
    return [
        path
        for path, source in sources.items()
        if any(name in source for name in WRITING_CLASSES) and constructs_writes(source)
    ]


def test_only_commit_writes_objects() -> None:
    others = [path for path in writing_modules() if not any(map(path.match, WRITERS))]
    assert not others, f"write through the registry's create, update, delete or commit: {others}"


def test_each_exception_names_one_module_that_writes() -> None:
    matches = {end: [path for path in writing_modules() if path.match(end)] for end in WRITERS}
    assert not {end: paths for end, paths in matches.items() if len(paths) != 1}


def test_a_write_is_found_under_any_name() -> None:
    head = f"from {kinds.__name__} import PODS\n"
    assert constructs_writes(f"{head}from decube.store.types import Put as P\nP(PODS.key(), b'')")
    assert constructs_writes(f"{head}from decube.store import types\ntypes.Delete(PODS.key())")
    assert not constructs_writes(f"{head}isinstance(operation, Put)")
