"""Updates follow the life cycles of pods and Jobs, and cannot abuse the tolerance of old errors."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.store.backends import embedded

from decube.access.users import User
from decube.kit.clock import ManualClock
from decube.kit.ids import SequentialIds
from decube.kube.errors import StatusError
from decube.kube.kinds import JOBS, NAMESPACES, PODS
from decube.registry.options import DeleteOptions, WriteOptions
from decube.registry.service import Registry

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object

KEY = ("default", "a")
ANN = User(name="ann", method="token")
AGENT = User(name="system:node:one", groups=("system:nodes",), method="token")
START, END = "2020-01-01T00:00:00Z", "2020-01-02T00:00:00Z"


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
async def registry(clock: ManualClock) -> AsyncIterator[Registry]:
    async with embedded() as store:
        registry = Registry(store, clock, SequentialIds())
        await registry.create(NAMESPACES, {"metadata": {"name": "default"}}, WriteOptions())
        yield registry


def item(spec: Object) -> Object:
    return {"metadata": {"namespace": "default", "name": "a"}, "spec": spec}


def pod_spec(**fields: object) -> Object:
    return {"containers": [{"name": "c", "image": "i"}], "restartPolicy": "Never", **fields}


def true(*types: str) -> list[Object]:
    return [{"type": name, "status": "True"} for name in types]


async def set_status(
    registry: Registry, kind: ResourceKind, status: Object, user: User | None = ANN
) -> None:
    options = WriteOptions(subresource="status", user=user)
    await registry.update(kind, KEY, lambda old: {**old, "status": status}, options)


async def test_a_pod_without_a_default_stays_immutable(registry: Registry) -> None:
    """The missing default caused the same error as any change of the spec, which was tolerated."""
    await registry.create(PODS, item(pod_spec()), WriteOptions(is_validated=True))

    def label(pod: Object) -> Object:
        return {**pod, "metadata": {**pod["metadata"], "labels": {"a": "b"}}}

    with pytest.raises(StatusError, match="spec: Forbidden"):
        await registry.update(
            PODS, KEY, lambda pod: {**pod, "spec": pod_spec(hostPID=True)}, WriteOptions()
        )
    await registry.update(PODS, KEY, label, WriteOptions())


@pytest.mark.parametrize(
    ("policy", "exit_code", "user", "is_allowed"),
    [
        ("Never", 1, ANN, False),
        ("OnFailure", 0, ANN, False),
        ("OnFailure", 1, ANN, True),
        ("Always", 0, ANN, True),
        ("Never", 1, AGENT, True),
    ],
)
async def test_a_terminated_container_runs_again_only_if_it_may_restart(
    registry: Registry, policy: str, exit_code: int, user: User, *, is_allowed: bool
) -> None:
    async def set_state(**state: Object) -> None:
        await set_status(
            registry, PODS, {"containerStatuses": [{"name": "c", "state": state}]}, user
        )

    spec = pod_spec(restartPolicy=policy, nodeName="one")
    await registry.create(PODS, item(spec), WriteOptions())
    await set_state(terminated={"exitCode": exit_code})
    if is_allowed:
        await set_state(running={})
    else:
        with pytest.raises(StatusError, match=r"containerStatuses\[0\].state: Forbidden"):
            await set_state(running={})


async def test_the_status_of_a_job_follows_its_life_cycle(registry: Registry) -> None:
    indexed = {"completionMode": "Indexed", "completions": 9, "backoffLimitPerIndex": 1}
    await registry.create(JOBS, item({**indexed, "template": {"spec": pod_spec()}}), WriteOptions())
    running = {"startTime": START, "succeeded": 2, "completedIndexes": "2-3"}
    done = {"conditions": true("SuccessCriteriaMet", "Complete"), "completionTime": END}
    await set_status(registry, JOBS, running)
    for change, message in (
        ({"succeeded": 1}, "cannot decrease"),
        ({"startTime": END}, "immutable for unsuspended"),
        ({"ready": 1}, "more ready pods"),
        ({"completedIndexes": "9" * 5000}, "error parsing"),
        ({"failedIndexes": "0,3-5"}, "overlap at index: 3"),
        ({"conditions": true("Failed")}, "without the FailureTarget"),
        ({"completionTime": END}, "no Complete=True"),
        ({**done, "active": 1}, "invalid for finished job"),
    ):
        with pytest.raises(StatusError, match=message):
            await set_status(registry, JOBS, running | change)
    await set_status(registry, JOBS, running | done)
    with pytest.raises(StatusError, match="cannot disable the terminal Complete"):
        await set_status(registry, JOBS, running)
    await set_status(registry, JOBS, running, user=None)


async def test_the_end_of_a_grace_period_is_stored_before_the_removal(registry: Registry) -> None:
    await registry.create(PODS, item(pod_spec(nodeName="one")), WriteOptions())
    await registry.delete(PODS, *KEY, DeleteOptions())
    revision = await registry.current_store_revision()
    pod, is_gone = await registry.delete(PODS, *KEY, DeleteOptions(grace_period_seconds=0))
    assert (is_gone, pod["metadata"]["deletionGracePeriodSeconds"]) == (True, 0)
    assert await registry.current_store_revision() == revision + 2


@pytest.mark.parametrize(
    ("requested_s", "grace_s", "deadline"), [(20, 20, "00:00:20Z"), (5, 1, "00:00:10Z")]
)
async def test_a_shortened_grace_period_counts_from_the_first_deletion(
    registry: Registry, clock: ManualClock, requested_s: int, grace_s: int, deadline: str
) -> None:
    """It counted from the second one, which could even postpone the deadline."""
    await registry.create(PODS, item(pod_spec(nodeName="one")), WriteOptions())
    await registry.delete(PODS, *KEY, DeleteOptions())
    await clock.advance(10)
    pod, _ = await registry.delete(PODS, *KEY, DeleteOptions(grace_period_seconds=requested_s))
    assert pod["metadata"]["deletionTimestamp"].endswith(deadline)
    assert pod["metadata"]["deletionGracePeriodSeconds"] == grace_s


async def test_a_pod_with_an_endless_grace_period_can_be_deleted(registry: Registry) -> None:
    """Its `deletionTimestamp` overflowed."""
    spec = pod_spec(nodeName="one", terminationGracePeriodSeconds=2**63 - 1)
    await registry.create(PODS, item(spec), WriteOptions())
    pod, _ = await registry.delete(PODS, *KEY, DeleteOptions())
    assert pod["metadata"]["deletionTimestamp"] > "2250"
