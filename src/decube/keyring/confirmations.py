"""The rows in which executors confirm that they trust the CAs of a rotation."""

from __future__ import annotations

from typing import Final

from decube.keyring.phases import RECORDS_PREFIX, Confirmation
from decube.store.table import Table

CONFIRMATIONS: Final = Table(
    RECORDS_PREFIX + b"executors/", Confirmation, "confirmations of a rotation"
)
