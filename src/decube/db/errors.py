"""The errors of tables. Each subclasses a general error of `decube.kit.errors`."""

from __future__ import annotations

from decube.kit.errors import Conflict, Corrupt, Denied, Invalid


class TooManyOperations(Invalid):
    """The transaction reads or writes more keys than the store allows: divide it.

    etcd and DeCube allow 128. A row has a key, and one more for each index.
    """


class MigrationNeeded(Invalid):
    """Stored rows do not fit the class: raise its `version`, and define `migrate`."""


class UpgradeNeeded(Conflict):
    """A newer program has changed the table: upgrade this one."""


class LockTimeout(Conflict):
    """Another client holds the lock: try again later."""


class LockLost(Conflict):
    """The lock has expired or was released: take it again and repeat the work."""


class SecretNeeded(Denied):
    """No given secret can decrypt a field: open the database with the right one."""


class UnreadableRow(Corrupt):
    """A stored row does not fit the class, or another program has damaged it."""
