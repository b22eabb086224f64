"""A ServiceCIDR offers cluster IPs, and stays while a Service has one of them."""

from __future__ import annotations

import pytest
from tests.support.orchestrator.controllers import Cluster, cluster

from decube.kube.errors import StatusError
from decube.kube.kinds import SERVICE_CIDRS, SERVICES


async def create_service(it: Cluster, name: str, address: str) -> None:
    spec = {"clusterIP": address, "ports": [{"port": 80}]}
    await it.create(SERVICES, {"metadata": {"name": name}, "spec": spec})


async def test_a_service_cidr_offers_addresses_until_it_is_deleted() -> None:
    async with cluster() as it:
        with pytest.raises(StatusError, match="does not match the current range"):
            await create_service(it, "a", "203.0.113.1")
        more = {
            "metadata": {"namespace": "", "name": "more"},
            "spec": {"cidrs": ["203.0.113.0/29"]},
        }
        await it.create(SERVICE_CIDRS, more)
        await it.until(lambda: "is ready" in str(it.all(SERVICE_CIDRS)), "ready")
        await create_service(it, "a", "203.0.113.1")

        await it.delete(SERVICE_CIDRS, "more")
        await it.until(lambda: "Terminating" in str(it.all(SERVICE_CIDRS)), "terminating")
        with pytest.raises(StatusError, match="does not match the current range"):
            await create_service(it, "b", "203.0.113.2")
        await it.delete(SERVICES, "a")
        await it.until(lambda: not it.all(SERVICE_CIDRS), "deleted")
