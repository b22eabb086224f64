"""The cluster remembers executors that are down, but not for a later team of the same name."""

from __future__ import annotations

from tests.support.jobs.executors import catch_up, dispatching
from tests.support.store.backends import embedded

from decube.jobs.protocol import ISOLATION_FEATURE, Registration
from decube.model.namespace_grants import grant_labels, served_namespaces


async def test_a_deleted_namespace_leaves_no_machines_to_its_successor() -> None:
    async with embedded() as store, dispatching(store) as dispatcher:
        for name, namespaces in (("own", ["shop"]), ("shared", ["shop", "bank"]), ("global", [])):
            registration = Registration(instance=name, features=(ISOLATION_FEATURE,))
            granted = tuple(grant_labels(namespaces).items())
            session = await dispatcher.register(name, registration, granted=granted)
            await dispatcher.end(name, session.session)
        await dispatcher.known.withdraw("shop")
        await catch_up(store, dispatcher)
        served = {
            executor.metadata.name: served_namespaces(executor.metadata.labels)
            for executor in dispatcher.known.absent()
        }
        assert served == {"global": ["GLOBAL"], "shared": ["bank"]}
