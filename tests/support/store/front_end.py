"""Only the etcd port of a new store in PostgreSQL or TiKV, without the keys of a server."""

from __future__ import annotations

import asyncio
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from tests.support.store.postgres import quick_postgres
from tests.support.store.tikv import TikvStandIn
from tests.support.waiting import WAIT_S_MAX

from decube.store.embedded import EtcdListenerOptions
from decube.store.front_end import FrontEndOptions, FrontEndPort

if TYPE_CHECKING:
    from collections.abc import Iterator
    from contextlib import AbstractContextManager


@contextmanager
def _etcd_port(options: FrontEndOptions, progress_interval_s: float) -> Iterator[str]:
    listener = EtcdListenerOptions(
        address="127.0.0.1:0", watch_progress_notify_interval_s=progress_interval_s
    )
    port = asyncio.run(FrontEndPort.open(options, listener))
    try:
        yield port.address
    finally:
        asyncio.run(port.stop())


@contextmanager
def _on_postgres(progress_interval_s: float = 600.0) -> Iterator[str]:
    with (
        quick_postgres() as server,
        _etcd_port(FrontEndOptions(postgres_url=server.url), progress_interval_s) as address,
    ):
        yield address


@contextmanager
def _on_tikv(progress_interval_s: float = 600.0) -> Iterator[str]:
    with (
        TikvStandIn() as cluster,
        _etcd_port(FrontEndOptions(endpoints=(cluster.address,)), progress_interval_s) as address,
    ):
        yield address


def patient_options(url: str) -> FrontEndOptions:
    """Return options with which faults of PostgreSQL only delay requests and watches."""
    return FrontEndOptions(postgres_url=url, timeout_s=WAIT_S_MAX, takeover_s=4 * WAIT_S_MAX)


def patient_port(url: str) -> AbstractContextManager[str]:
    """Serve a port with `patient_options`, and yield its address."""
    return _etcd_port(patient_options(url), 600.0)


ETCD_PORTS: Final = {"postgres": _on_postgres, "tikv": _on_tikv}
"""By backend: context managers that yield the address of the port."""
