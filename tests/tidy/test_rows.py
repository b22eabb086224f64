"""Features keep their rows in `store/table.py`, and `decube store repair` knows all tables."""

from __future__ import annotations

import importlib
import re
from functools import cache

from tests.tidy.test_size import tracked

from decube.cli.store.tables import TABLES
from decube.store.row_format import RAW
from decube.store.table import Table, TableRow

BUILDERS = {
    "store/": "the store itself",
    # The other layers that write, each with its own kind of transaction.
    "db/": "the tables of users' programs",
    "objects/": "typed objects",
    "registry/commit.py": "Kubernetes' objects",
    "registry/quotas/role_store.py": "adds the usage of quotas to a transaction of `objects/`",
    "jobs/runs/": "batches of runs, and their index",
    "jobs/pruning.py": "marks entries of that index, each under its own condition",
    "jobs/sources/": "adds to the staged transaction of `objects/` that publishes a commit",
    "plans/sandbox/": "a copy of the registry in memory",
    # Keys that belong to others.
    "api/keys/service.py": "the keys of users",
    "cli/kv/commands.py": "the keys of users",
    "jobs/teams/content.py": "deletes the keys of all kinds that a namespace has",
    "access/revocations.py": "deletes tokens, also unreadable ones",
    "access/authentication/signed_tokens/": "deletes tokens and signing keys, also unreadable ones",
    "access/planted_": "migrates tokens and bindings before their APIs start",
    "keyring/values.py": "rewrites the encrypted fields of all kinds",
    # Restores and repairs, which move stored bytes of all kinds.
    "access/restores.py": "keeps access control across a restore",
    "backups/recovery/preparation.py": "resets the objects of a restored store",
    "cli/store/repair.py": "replaces what nobody can decode",
    "daemon/recovery/planning.py": "corrects a store after a rollback",
    # What opens the store, with a writer that passes the checks of a full or guarded one.
    "access/state.py": "the state of access control, together with the servers' secrets",
    "access/server_secrets.py": "the servers' secrets",
    "keyring/service.py": "the keyring",
    "daemon/backends/postgres.py": "a probe that writes nothing",
}
"""By the start of the path, with what each writes."""
BY_HAND = re.compile(r"\b(Txn|TableWrite)\(|\bTxn as |\.writing\(")


@cache
def sources() -> dict[str, str]:
    paths = tracked("src/decube/*.py")
    return {path.as_posix().rpartition("src/decube/")[2]: path.read_text() for path in paths}


def builders() -> list[str]:
    return [path for path, source in sources().items() if BY_HAND.search(source)]


def test_features_build_no_transactions() -> None:
    others = [path for path in builders() if not path.startswith(tuple(BUILDERS))]
    assert not others, f"declare a `Table`, and combine its writes with `commit`: {others}"


def test_each_exception_builds_transactions() -> None:
    paths = builders()
    assert not [start for start in BUILDERS if not any(path.startswith(start) for path in paths)]


def test_the_repair_knows_each_table_that_can_be_damaged() -> None:
    missing = []
    for path, source in sources().items():
        if "decube.store.table import" not in source:
            continue
        module = importlib.import_module("decube." + path.removesuffix(".py").replace("/", "."))
        for name, value in vars(module).items():
            table = value.table if isinstance(value, TableRow) else value
            if isinstance(table, Table) and table.format is not RAW and table not in TABLES:
                missing.append(f"{path}: {name}")
    assert not missing, f"list these in cli/store/tables.py: {missing}"
