"""Three machines with the guide's configuration file survive what machines do."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.support.etcd_clusters.checked_load import CheckedLoad, keys_at
from tests.support.replication.separate_servers import separate_servers
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.replication.separate_servers import SeparateServer

PODS = "/api/v1/pods"
LEASES = "/api/v1/leases"
SNAPSHOTS = "/api/v1/snapshots"


def test_every_feature_works_on_every_machine(tmp_path: Path) -> None:
    """Also after one machine was replaced by an empty one under load, and all lost power."""
    with separate_servers(tmp_path) as servers:
        check_features(servers, "before")
        first, second, third = servers
        urls = [server.etcd_url(first) for server in servers]
        with CheckedLoad(lambda: urls, name="pods") as load:
            third.cut_power()
            # 409: the first try was done, but without a response.
            wait_until(
                lambda: first.call(PODS, {"name": "during"})[0] in (201, 409), "pods are accepted"
            )
            first.wait_for_health(200)
            second.wait_for_health(200)
            third.lose_everything()
            third.start()
            third.wait_for_health(200)
            written = len(load.ledger.written)
            wait_until(lambda: len(load.ledger.written) > written + 10, "writes are accepted")
            for server in servers:
                server.cut_power()
        second.start()
        wait_until(lambda: second.call("/health")[0] in (0, 503), "it has no majority")
        first.start()
        third.start()
        for server, url in zip(servers, urls, strict=True):
            server.wait_for_health(200)
            load.ledger.check(keys_at(url, load.prefix), server.address)
            assert server.call(f"{PODS}/during")[0] == 200
        assert not load.ledger.violations, load.ledger.violations[:10]
        check_features(servers, "after")


def check_features(servers: tuple[SeparateServer, ...], name: str) -> None:
    """Create a pod, a lease and a snapshot on each machine, and read them on each."""
    for number, server in enumerate(servers):
        own = f"{name}-{number}"
        assert server.call(PODS, {"name": own})[0] == 201
        status, leased = server.call(LEASES, {"holder": own, "name": own, "ttl_seconds": 60})
        assert status == 201, leased
        status, created = server.call(SNAPSHOTS, {"name": own})
        assert status == 201, created
        for other in servers:
            assert other.call(f"{PODS}/{own}")[0] == 200
            assert other.call(f"{LEASES}/{leased['lease']['id']}")[0] == 200
            status, found = other.call(f"{SNAPSHOTS}/{created['snapshot']['id']}")
            assert found["snapshot"]["status"] == "completed"
