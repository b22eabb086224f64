"""Typed tables on a store: in a directory, on a DeCube server or on an etcd cluster.

    from decube.db import AutoIncrement, Indexed, Table, Unique, open_directory

    class User(Table):
        id: AutoIncrement = 0
        email: Unique[str]
        name: Indexed[str]

    async with open_directory("./data") as db:
        ada = await db.insert(User(email="ada@example.com", name="Ada"))
        found = await db.select(User).where(User.name == "Ada").all()

`docs/guides/tables.md` is the guide. `decube.db.sync` has the same without `await`. Everything that
is listed in `__all__` is a public interface, and keeps working in later releases.
"""

from __future__ import annotations

from decube.db.conditions import Condition, Field, field, not_
from decube.db.database import Database, connect, open_directory, open_store
from decube.db.errors import (
    LockLost,
    LockTimeout,
    MigrationNeeded,
    SecretNeeded,
    TooManyOperations,
    UnreadableRow,
    UpgradeNeeded,
)
from decube.db.locks import Lock
from decube.db.planner import Plan
from decube.db.query import Select
from decube.db.table import (
    AutoIncrement,
    Encrypted,
    Indexed,
    PrimaryKey,
    Required,
    Table,
    Unique,
)
from decube.db.transaction import Transaction
from decube.kit.errors import (
    AlreadyExists,
    Closed,
    Conflict,
    Corrupt,
    DecubeError,
    Denied,
    Invalid,
    NotFound,
    Unavailable,
)

__all__ = [
    "AlreadyExists",
    "AutoIncrement",
    "Closed",
    "Condition",
    "Conflict",
    "Corrupt",
    "Database",
    "DecubeError",
    "Denied",
    "Encrypted",
    "Field",
    "Indexed",
    "Invalid",
    "Lock",
    "LockLost",
    "LockTimeout",
    "MigrationNeeded",
    "NotFound",
    "Plan",
    "PrimaryKey",
    "Required",
    "SecretNeeded",
    "Select",
    "Table",
    "TooManyOperations",
    "Transaction",
    "Unavailable",
    "Unique",
    "UnreadableRow",
    "UpgradeNeeded",
    "connect",
    "field",
    "not_",
    "open_directory",
    "open_store",
]
