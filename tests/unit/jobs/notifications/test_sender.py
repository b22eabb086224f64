"""Each notification arrives at least once, and a receiver that fails delays no other."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING

import pytest
from msgspec.structs import replace
from structlog.testing import capture_logs
from tests.support.jobs.queued_runs import queue
from tests.support.jobs.workflows import PlannedRun, release
from tests.support.store.backends import embedded
from tests.support.waiting import WAIT_S_MAX, wait_until_asleep
from tests.unit.jobs.notifications.runs import ended_run

from decube.jobs.notifications.delivery import NotificationDelivery
from decube.jobs.notifications.failures import delete_expired_failures, list_failures
from decube.jobs.notifications.sender import DESTINATION_BACKOFF, NotificationSender
from decube.jobs.runs.outbox import OUTBOX_KEYS, approval_writes, outbox_writes
from decube.jobs.runs.states import apply_executor_lost, apply_executor_shutdown, assign, resume
from decube.jobs.runs.storage import RunStorage, RunUpdate
from decube.jobs.types import Notification, Task
from decube.kit.clock import ManualClock
from decube.kit.errors import Denied, Unavailable
from decube.notifications.errors import ReceiverUnavailable
from decube.notifications.webhooks import WebhookClient
from decube.objects.codec import UnreadableRows
from decube.store.types import RangeRequest, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Mapping

    from decube.jobs.runs.types import Run
    from decube.kit.errors import DecubeError
    from decube.notifications.addresses import WebhookUrl
    from decube.store.protocol import Store


class Receivers(WebhookClient):
    """Accepts posts, except at hosts that fail."""

    def __init__(self) -> None:
        super().__init__()
        self.accepted: list[str] = []
        self.bodies: list[bytes] = []
        self.tries: list[str] = []
        self.failing: dict[str, DecubeError] = {}

    async def post(self, target: WebhookUrl, headers: Mapping[str, str], body: bytes) -> None:
        assert body
        self.tries.append(target.host)
        if target.host in self.failing:
            raise self.failing[target.host]
        self.accepted.append(f"{target.host} {headers.get('webhook-id', '')[-3:]}")
        self.bodies.append(body)


class Scene:
    def __init__(self, store: Store) -> None:
        self.store = store
        self.clock = ManualClock(datetime(2026, 1, 1, 12, tzinfo=UTC))
        self.receivers = Receivers()
        self.runs: dict[str, Run] = {}

    async def end(self, run: Run) -> None:
        """End a run: in the product, this is one transaction with the run itself."""
        self.runs[run.metadata.name] = run
        await self.store.txn(Txn(success=outbox_writes(run)))

    async def update(self, run_id: str, transition: Callable[[Run], Run]) -> None:
        storage = RunStorage(self.store, UnreadableRows())
        self.runs[run_id] = await storage.update(RunUpdate(run_id, transition))

    @asynccontextmanager
    async def sender(self) -> AsyncIterator[NotificationSender]:
        async def read_run(run_id: str) -> Run:
            return self.runs[run_id]

        async def secret_of(job: str, name: str) -> str:
            return f"https://{job}-{name}.test\n"  # as `secrets set --file` stores it

        delivery = NotificationDelivery(poster=self.receivers, secret_of=secret_of)
        sender = NotificationSender(
            self.store, read_run, delivery, is_leader=lambda: True, clock=self.clock
        )
        task = asyncio.create_task(sender.run())
        try:
            yield sender
        finally:
            task.cancel()
            await asyncio.wait([task])

    async def wait_for_outbox(self, count: int, *, step_s: float = 0) -> None:
        """Wait until this number of notifications is left, and let time pass if it is needed."""
        async with asyncio.timeout(WAIT_S_MAX):
            while True:
                found = await self.store.range(RangeRequest(range=OUTBOX_KEYS, count_only=True))
                if found.count == count:
                    return
                if step_s and self.clock.sleepers:
                    await self.clock.advance(step_s)
                await asyncio.sleep(0)


@pytest.fixture
async def scene() -> AsyncIterator[Scene]:
    async with embedded() as store:
        yield Scene(store)


def to(host: str, **when: str) -> Notification:
    return Notification("webhook", to=f"https://{host}/hook", **when)  # type: ignore[arg-type]


async def test_all_receivers_of_a_run_learn_its_end_once(scene: Scene) -> None:
    by_secret = Notification("webhook", secret="url")  # noqa: S106 - the name of a secret
    notify = (to("a.test"), to("b.test", when="success"), by_secret)
    await scene.end(ended_run(1, notify=notify, callback_url="https://c.test"))
    await scene.end(ended_run(2, notify=notify, state="SUCCEEDED"))
    await scene.end(ended_run(3, notify=(to("a.test", when="failure"),), state="CANCELLED"))
    async with scene.sender():
        await scene.wait_for_outbox(0)
    assert sorted(scene.receivers.accepted) == [
        "a.test 1.0",
        "a.test 2.0",
        "b.test 2.1",
        "backup-url.test 1.2",
        "backup-url.test 2.2",
        "c.test 1.3",
    ]


async def test_a_failed_notification_survives_a_restart_and_is_sent_later(scene: Scene) -> None:
    scene.receivers.failing["a.test"] = Unavailable("a.test responded with status 500")
    await scene.end(ended_run(1, notify=(to("a.test"),)))
    async with scene.sender():
        await wait_until_asleep(scene.clock)
    assert scene.receivers.tries == ["a.test"]
    await scene.wait_for_outbox(1)
    del scene.receivers.failing["a.test"]
    async with scene.sender():
        await scene.wait_for_outbox(0)
    assert scene.receivers.accepted == ["a.test 1.0"]


async def test_a_failing_receiver_is_tested_with_one_notification_at_a_time(scene: Scene) -> None:
    """Otherwise its timeouts would occupy all workers, and delay the notifications of others."""
    scene.receivers.failing["down.test"] = Unavailable("down.test did not answer")
    await scene.end(ended_run(1, notify=(to("down.test"),)))
    async with scene.sender():
        await wait_until_asleep(scene.clock)
        for number in range(2, 102):
            await scene.end(ended_run(number, notify=(to("down.test"), to("up.test"))))
        await scene.wait_for_outbox(101)
        assert len(scene.receivers.accepted) == 100
        assert scene.receivers.tries.count("down.test") == 1
        await scene.clock.advance(DESTINATION_BACKOFF.initial_s)
        await wait_until_asleep(scene.clock)
        assert scene.receivers.tries.count("down.test") == 2
        scene.receivers.failing.clear()
        await scene.wait_for_outbox(0, step_s=60)
    assert len(scene.receivers.accepted) == 201


@pytest.mark.parametrize("error", [Unavailable("it is down"), ReceiverUnavailable("it is busy")])
async def test_each_outage_of_a_destination_is_logged_once(
    scene: Scene, error: DecubeError
) -> None:
    """Each waiting notification had its own line."""
    scene.receivers.failing["other.test"] = Unavailable("it stays down")
    await scene.end(ended_run(1, notify=(to("other.test"),)))
    with capture_logs() as logs:
        async with scene.sender():
            for first in (10, 20):
                scene.receivers.failing["down.test"] = error
                for number in range(first, first + 3):
                    await scene.end(ended_run(number, notify=(to("down.test"), to("up.test"))))
                    await scene.wait_for_outbox(number - first + 2)
                del scene.receivers.failing["down.test"]
                await scene.wait_for_outbox(1, step_s=60)
    assert [log.get("reason") for log in logs].count(error.message) == 2


async def test_a_url_that_is_rejected_does_not_delay_others_at_its_host(scene: Scene) -> None:
    """One deleted channel of a chat delayed the notifications in all others."""
    scene.receivers.failing["chat.test"] = ReceiverUnavailable(
        "chat.test responded with status 404"
    )
    await scene.end(ended_run(1, notify=(to("chat.test"),)))
    async with scene.sender():
        await wait_until_asleep(scene.clock)
        scene.receivers.failing.clear()
        await scene.end(ended_run(2, notify=(to("chat.test"),)))
        await scene.wait_for_outbox(1)
        assert scene.receivers.accepted == ["chat.test 2.0"]
        await scene.wait_for_outbox(0, step_s=60)


async def test_a_rejected_address_and_an_old_notification_are_given_up(scene: Scene) -> None:
    scene.receivers.failing["local.test"] = Denied("nothing is sent to local.test")
    scene.receivers.failing["down.test"] = Unavailable("down.test did not answer")
    await scene.end(ended_run(1, notify=(to("local.test"), to("down.test"))))
    async with scene.sender():
        await scene.wait_for_outbox(1)
        await wait_until_asleep(scene.clock)
        await scene.clock.advance(23 * 3600)
        await wait_until_asleep(scene.clock)
        await scene.wait_for_outbox(1)
        await scene.wait_for_outbox(0, step_s=600)
    assert scene.clock.monotonic_s() > 24 * 3600
    assert scene.receivers.accepted == []


@pytest.mark.parametrize("is_decided", [False, True])
async def test_an_approval_is_announced_while_it_waits(scene: Scene, *, is_decided: bool) -> None:
    flow = PlannedRun(release())
    flow.run = before = replace(
        flow.run, spec=replace(flow.run.spec, notify=(to("a.test", when="approval"),))
    )
    flow.end("build")
    await scene.store.txn(Txn(success=approval_writes(before, flow.run)))
    if is_decided:
        flow.decide()
    scene.runs[flow.run.metadata.name] = flow.run
    async with scene.sender():
        await scene.wait_for_outbox(0)
    assert scene.receivers.tries == ([] if is_decided else ["a.test"])


@pytest.mark.parametrize("lose", [partial(apply_executor_lost, reason=""), apply_executor_shutdown])
@pytest.mark.parametrize("is_back", [False, True])
async def test_people_are_told_of_a_kept_run_that_stays_lost(
    scene: Scene, lose: Callable[..., Run], *, is_back: bool
) -> None:
    """It notified nobody, although it waited for a person."""
    notify = (
        Notification("slack", to="https://chat.test", when="failure"),
        Notification("slack", to="https://success.test", when="success"),
        to("program.test"),
    )
    (run_id,) = await queue(scene.store, task=Task(on_lost="keep"), notify=notify)
    now = scene.clock.now()
    await scene.update(run_id, partial(assign, executor="e1", session="s1", now=now))
    await scene.update(run_id, partial(lose, session="s1", now=now))
    assert (await scene.store.range(RangeRequest(range=OUTBOX_KEYS))).count == 1
    async with scene.sender() as sender:
        await wait_until_asleep(scene.clock)
        assert sender.pending == 0  # or a rolling restart of executors would raise the alert
        if is_back:
            await scene.update(run_id, partial(resume, session="s2"))
        await scene.wait_for_outbox(0, step_s=60)
    assert scene.receivers.tries == ([] if is_back else ["chat.test"])
    for body in map(bytes.decode, scene.receivers.bodies):
        assert "lost, may still be running" in body
        assert f"decube jobs cancel {run_id}" in body


async def test_a_failure_is_listed_without_secrets_until_its_receiver_works(scene: Scene) -> None:
    """Undelivered notifications reached only the log."""
    host, by_secret = "backup-url.test", Notification("webhook", secret="url")  # noqa: S106 - a name
    scene.receivers.failing[host] = Unavailable(f"{host} responded with status 500", status=500)
    await scene.end(ended_run(1, notify=(by_secret,)))
    async with scene.sender():
        await wait_until_asleep(scene.clock)
        (failure,) = await list_failures(scene.store, scene.clock.now())
        assert failure.reason == "the URL in the secret url responded with status 500"
        assert failure.is_retried
        scene.receivers.failing.clear()
        await scene.wait_for_outbox(0, step_s=5)
    assert await list_failures(scene.store, failure.failed_at) == []


@pytest.mark.parametrize(("hours", "reasons"), [(23, ["it is blocked"]), (25, [])])
async def test_a_failure_expires_after_a_day(scene: Scene, hours: int, reasons: list[str]) -> None:
    scene.receivers.failing["a.test"] = Denied("it is blocked")
    await scene.end(ended_run(1, notify=(to("a.test"),)))
    async with scene.sender():
        await scene.wait_for_outbox(0)
    now = scene.clock.now()
    await delete_expired_failures(scene.store, now + timedelta(hours=hours))
    assert [failure.reason for failure in await list_failures(scene.store, now)] == reasons


async def test_a_failure_returns_after_the_success_of_another_callback(scene: Scene) -> None:
    scene.receivers.failing["bad.test"] = Unavailable("bad.test did not respond")
    await scene.end(ended_run(1, callback_url="https://bad.test"))
    async with scene.sender():
        await wait_until_asleep(scene.clock)
        await scene.end(ended_run(2, callback_url="https://good.test"))
        await scene.wait_for_outbox(1)
        async with asyncio.timeout(WAIT_S_MAX):
            while not (failures := await list_failures(scene.store, scene.clock.now())):
                await wait_until_asleep(scene.clock)
                await scene.clock.advance(60)
    assert failures[0].is_retried


async def test_past_failures_are_forgotten_while_another_receiver_fails(scene: Scene) -> None:
    """They were kept until no notification waited, so one broken receiver kept all."""
    hosts = [f"h{number}.test" for number in range(8)]
    scene.receivers.failing = dict.fromkeys(hosts, Unavailable("status 500"))
    await scene.end(ended_run(notify=tuple(map(to, hosts))))
    async with scene.sender() as sender, asyncio.timeout(WAIT_S_MAX):
        while len(await list_failures(scene.store, scene.clock.now())) < len(hosts):  # noqa: ASYNC110
            await asyncio.sleep(0)
        scene.receivers.failing |= dict.fromkeys(hosts[1:], Denied("status 410"))
        while len(sender._reported) > 1:
            await scene.clock.advance(1 if sender.dropped < len(hosts) - 1 else 0)
            await asyncio.sleep(0)
        assert hosts[0] in sender._logged
        assert len(sender._logged) == len(sender._recoveries) <= 2
