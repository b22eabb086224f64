"""Only the etcd port of a store in PostgreSQL or TiKV, in its own process.

`python -m tests.support.store.front_end_port ADDRESS STORE` runs until SIGTERM. STORE is the URL of
a database, or a placement driver. `decube up` would write keys of its own, which no client of a
history has written. With the variable `TEST_PATIENT`, requests outlast the faults of PostgreSQL.
"""

from __future__ import annotations

import asyncio
import json
import os
import signal
import sys
from contextlib import ExitStack
from typing import TYPE_CHECKING, Final

from tests.support.etcd.robustness import Target
from tests.support.store.front_end import patient_options
from tests.support.store.postgres import PostgresPair
from tests.support.store.tikv import TikvStandIn
from tests.support.store.tikv_journal import Journal
from tools.ports import free_port
from tools.servers import ROOT, ServerProcess

from decube.kit.errors import Unavailable
from decube.store.embedded import EtcdListenerOptions
from decube.store.front_end import FrontEndOptions, FrontEndPort

if TYPE_CHECKING:
    from pathlib import Path

PROGRESS_INTERVAL_S: Final = 0.1
# The batches in the format of the stand-in for TiKV.
_RECORD_BATCHES: Final = """
CREATE TABLE journal (batch bigint, key bytea, value bytea);
CREATE FUNCTION record() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN
    INSERT INTO public.journal
    SELECT latest, coalesce(new.head || new.tail, old.head || old.tail), new.value
    FROM decube.clock;
    RETURN NULL;
END $$;
CREATE TRIGGER record AFTER INSERT OR UPDATE OR DELETE ON decube.keys
    FOR EACH ROW EXECUTE FUNCTION record()
"""
_READ_BATCHES: Final = """
SELECT jsonb_agg(jsonb_build_array(encode(key, 'base64'), encode(value, 'base64')))
FROM journal GROUP BY batch ORDER BY batch
"""


def tikv_target(directory: Path) -> Target:
    """Return a server on a new stand-in, which ends when its log is read."""
    cluster = TikvStandIn(journal=True)
    cluster.__enter__()
    server, address = _port_process(directory, cluster.address)

    def dump(report: Path) -> list[str]:
        cluster.control(f"journal {report / 'batches.jsonl'}")
        cluster.__exit__(None, None, None)
        return _convert_batches(report)

    return Target(server, address, directory, dump)


def postgres_target(resources: ExitStack, directory: Path) -> Target:
    """Return a server on a new PostgreSQL with a standby, which end when the log is read."""
    own = resources.enter_context(ExitStack())
    pair = own.enter_context(PostgresPair())
    server, address = _port_process(directory, pair.url)
    server.ensure_started()
    pair.primary.sql(_RECORD_BATCHES)

    def dump(report: Path) -> list[str]:
        (report / "batches.jsonl").write_text(pair.primary.sql(_READ_BATCHES))
        own.close()
        return _convert_batches(report)

    faults = {f"{fault.__name__}_postgres": fault for fault in pair.faults}
    return Target(server, address, directory, dump, faults)


def _port_process(directory: Path, store: str) -> tuple[ServerProcess, str]:
    address = f"127.0.0.1:{free_port()}"
    command = [sys.executable, "-m", "tests.support.store.front_end_port", address, store]
    server = ServerProcess(command, f"http://{address}/readyz", directory / "log")
    server.environment = {"PYTHONPATH": str(ROOT)}
    return server, address


def _convert_batches(report: Path) -> list[str]:
    operations = report / "operations.jsonl"
    entries = Journal().entries(report / "batches.jsonl")
    operations.write_text("".join(f"{json.dumps(entry)}\n" for entry in entries))
    return [f"-operations={operations}"]


def _options(store: str) -> FrontEndOptions:
    if "://" not in store:
        return FrontEndOptions(endpoints=(store,))
    return (
        patient_options(store)
        if "TEST_PATIENT" in os.environ
        else FrontEndOptions(postgres_url=store)
    )


async def serve(address: str, store: str, progress_interval_s: float = PROGRESS_INTERVAL_S) -> None:
    """Serve the port until a signal."""
    listener = EtcdListenerOptions(
        address=address, watch_progress_notify_interval_s=progress_interval_s
    )
    while True:
        try:
            port = await FrontEndPort.open(_options(store), listener)
            break
        except Unavailable:  # A service manager would start it again.
            if "TEST_PATIENT" not in os.environ:
                raise
            await asyncio.sleep(PROGRESS_INTERVAL_S)
    stopping = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopping.set)
    await stopping.wait()
    await port.stop()


if __name__ == "__main__":
    asyncio.run(serve(sys.argv[1], sys.argv[2], *map(float, sys.argv[3:])))
