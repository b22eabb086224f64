"""A server does not return to a store from which its data has moved."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.support.node import EtcdProcess, NodeProcess
from tests.support.replication.three_machines import call_rest

from decube.kit.exit_codes import ExitCode

if TYPE_CHECKING:
    from pathlib import Path


def run_on(server: NodeProcess, settings: dict[str, str]) -> None:
    embedded = server.environment
    server.environment = {**embedded, **settings}
    server.ensure_started()
    server.stop()
    server.environment = embedded


def test_a_server_returns_from_an_empty_store_but_not_after_a_move(tmp_path: Path) -> None:
    """After `store.backend` was changed back, it served the old data with only a warning."""
    for name in ("mistaken", "moved"):
        (tmp_path / name).mkdir()
    with (
        EtcdProcess(tmp_path) as etcd,
        NodeProcess(tmp_path / "mistaken") as mistaken,
        NodeProcess(tmp_path / "moved") as moved,
    ):
        etcd.ensure_started()
        on_etcd = {"DECUBE_STORE_BACKEND": "etcd", "DECUBE_STORE_ENDPOINTS": etcd.etcd_address}
        for settings in ({}, on_etcd, {}):
            run_on(mistaken, settings)

        run_on(moved, {})
        call_rest(f"http://{etcd.etcd_address}/v3/kv/put", {"key": "YQ==", "value": "Yg=="})
        run_on(moved, on_etcd)
        moved.start()
        assert moved.running.wait(60) == ExitCode.STORE_MISSING
        assert "has moved from the backend embedded to etcd" in moved.last_output()
        moved.kill()
        (tmp_path / "moved" / "data" / "stores.json").unlink()
        run_on(moved, {})
