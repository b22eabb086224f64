"""`decube store repair` knows the tables, and never repairs a row by allowing more."""

from __future__ import annotations

from tests.support.store.backends import embedded

from decube.access.retired_machines import GENERATIONS, read_generation
from decube.alerts.storage import SILENCES
from decube.apiserver.handlers.virtual_addresses import HOLDERS
from decube.cli.store.repair import find_damaged_rows, repair_rows
from decube.daemon.growth.shared_settings import SHARED_SETTINGS
from decube.jobs.triggers.rows import DELIVERIES
from decube.registry.networks import NETWORKS
from decube.store.types import Put, Txn


async def test_a_damaged_row_is_deleted_unless_its_absence_would_allow_more() -> None:
    silence, delivery, retired = SILENCES.row("a"), DELIVERIES.row("a/b"), GENERATIONS.row("a")
    repairs = {
        silence.key: "delete",
        delivery.key: "replace",
        retired.key: "replace",
        SHARED_SETTINGS.key: "replace",
        NETWORKS.key: "none",
    }
    async with embedded() as store:
        await store.txn(Txn(success=tuple(Put(key, b"{") for key in repairs)))
        await HOLDERS.row("10.0.0.9").create(store, b"node machine")
        damaged = await find_damaged_rows(store)
        assert {damage.row.key: damage.view()["repair"] for damage in damaged} == repairs
        await repair_rows([damage for damage in damaged if damage.is_repairable], store.txn)
        assert not await silence.exists(store)
        assert await delivery.get(store)
        assert await read_generation(store, "a") > 0
        settings = await SHARED_SETTINGS.get(store)
        assert settings is not None
        assert settings.paused
