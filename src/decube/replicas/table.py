"""The rows of failovers and switchovers, by namespace and id."""

from __future__ import annotations

from typing import Final

from decube.model.reserved_keys import FAILOVERS_PREFIX
from decube.replicas.types import Failover
from decube.store.table import Table

FAILOVERS: Final = Table(FAILOVERS_PREFIX, Failover, "failovers")
