"""Each signed delivery starts at most one run: on two servers, over time, and after rollbacks."""

from __future__ import annotations

import asyncio
import base64
import hmac
import json
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any
from unittest.mock import patch

import pytest
from msgspec.structs import replace
from tests.support.access.keyring import keyring_of
from tests.support.store.backends import embedded

from decube.access.users import User
from decube.daemon.recovery.planning import RowCollector, apply_plan, plan_recovery
from decube.jobs.definitions.catalog import JobCatalog
from decube.jobs.definitions.secrets import SecretCipher, SecretService
from decube.jobs.definitions.service import DefinitionService
from decube.jobs.runs.service import RunService
from decube.jobs.runs.storage import RUNS, RunStorage
from decube.jobs.triggers.receiver import DeliveryReceiver, DeliveryResult
from decube.jobs.triggers.retention import DeliveryRetention
from decube.jobs.triggers.rows import DELIVERIES
from decube.jobs.triggers.service import (
    SecretRotation,
    TriggerChange,
    TriggerCreation,
    TriggerService,
)
from decube.jobs.triggers.types import TRIGGERS, PayloadCondition
from decube.jobs.types import EnvVars, JobSpec, Parameter, Step
from decube.keyring.values import list_encrypted_values
from decube.kit.clock import ManualClock
from decube.kit.errors import Denied, Invalid, Unauthenticated
from decube.kit.ids import RandomIds
from decube.model.recovery import RecoveryPlan, Rollback
from decube.notifications.webhook_signatures import signature_headers
from decube.objects.codec import UnreadableRows
from decube.objects.objects import Objects
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from decube.store.protocol import Store

ADA = User(name="ada", groups=("ops",), method="token")
BOB = User(name="bob", method="token")
SECRET, NEW_SECRET = "correct horse battery", "another horse battery"
PARAMETERS = (
    Parameter("version", required=True, pattern="[0-9.]+"),
    Parameter("to", default="staging"),
    Parameter("key", secret=True),
    Parameter("archive", type="file"),
)
JOB = JobSpec(command=("true",), env_vars=EnvVars(args=PARAMETERS), authorized_groups=("ops",))
SCHEMES = pytest.mark.parametrize("scheme", ["standard", "github"])


class Server:
    """The triggers of one server."""

    def __init__(self, store: Store, directory: Path) -> None:
        unreadable, ids = UnreadableRows(), RandomIds()
        self.store = store
        self.clock = clock = ManualClock(datetime(2026, 1, 1, tzinfo=UTC))
        self.jobs = DefinitionService(store, unreadable)
        secrets = SecretService(store, SecretCipher(keyring_of(store, directory)), unreadable)
        catalog = JobCatalog(self.jobs, secrets)
        objects = Objects(store, TRIGGERS, unreadable, clock=clock, ids=ids)
        self.runs = RunService(store, RunStorage(store, unreadable), catalog, clock)
        self.triggers = TriggerService(
            store, objects, catalog, lambda *_: None, clock=clock, ids=ids
        )
        self.receiver = DeliveryReceiver(store, objects, self.triggers, self.runs, clock)
        self.retention = DeliveryRetention(store, objects, lambda: True, clock)

    async def create(self, user: User = ADA, **fields: Any) -> None:  # noqa: ANN401 - of a trigger
        fields = {"secret": SECRET, "from_payload": {"version": "tag"}, **fields}
        await self.triggers.create(TriggerCreation(name="ci", job="deploy", **fields), user)

    async def send(self, tag: str = "1", secret: str = SECRET, **payload: object) -> DeliveryResult:
        """Deliver a payload with the signatures of both schemes. Its id is the tag."""
        body = json.dumps({"tag": tag, **payload}).encode()
        headers = {
            **signature_headers(secret, tag, self.clock.now(), body),
            "x-hub-signature-256": f"sha256={hmac.digest(secret.encode(), body, 'sha256').hex()}",
            "x-github-delivery": RandomIds().uid(),
        }
        encoded = {name.encode(): value.encode() for name, value in headers.items()}
        return await self.receiver.handle(await self.receiver.verify("ci", encoded, body))

    async def count(self, prefix: bytes) -> int:
        return (await self.store.range(RangeRequest(range=KeyRange.prefix(prefix)))).count

    async def rows(self) -> dict[bytes, bytes]:
        rows = await RowCollector().read_store(self.store)
        return {key: value for key, value in rows.items() if key.startswith(b"/decube/trigger")}

    async def roll_back(self, restored: dict[bytes, bytes], *, is_known: bool) -> RecoveryPlan:
        later, now = await self.rows(), self.clock.now()
        await apply_plan(RecoveryPlan({**dict.fromkeys(later), **restored}), self.store.txn)
        known = later if is_known else None
        plan = plan_recovery(
            Rollback(restored=restored, now=now, later=known, is_complete=is_known)
        )
        await apply_plan(plan, self.store.txn)
        return plan


@pytest.fixture
async def server(tmp_path: Path) -> AsyncIterator[Server]:
    async with embedded() as store:
        server = Server(store, tmp_path)
        await server.jobs.create("deploy", JOB, {})
        yield server


@SCHEMES
async def test_concurrent_copies_of_a_delivery_start_one_run(server: Server, scheme: str) -> None:
    await server.create(scheme=scheme, arguments={"to": "prod"})
    results = await asyncio.gather(*(server.send("1.10") for _ in range(8)), server.send("2"))
    assert sorted(result.result for result in results) == 7 * ["duplicate"] + 2 * ["started"]
    assert len({result.run for result in results}) == await server.count(RUNS.prefix()) == 2
    spec = (await server.runs.get(results[0].run)).spec
    assert (spec.user, spec.trigger) == ("ada", "ci")
    assert spec.arguments == {"version": "1.10", "to": "prod"}


@SCHEMES
async def test_a_wrong_signature_writes_nothing(server: Server, scheme: str) -> None:
    await server.create(scheme=scheme)
    before = await server.rows()
    with pytest.raises(Unauthenticated):
        await server.send(secret=NEW_SECRET)
    assert await server.rows() == before
    assert server.receiver.counts == {("ci", "rejected"): 1}
    assert SECRET.encode() not in b"".join(before.values())
    encrypted = await list_encrypted_values(server.store)
    assert [value.title for value in encrypted] == ["secret of trigger ci"]


async def test_conditions_pings_and_a_pause_start_nothing(server: Server) -> None:
    await server.create(scheme="github", conditions=(PayloadCondition("ref", ("main", "v*")),))
    assert (await server.send(ref="other")).reason == "ref is 'other', not main or v*"
    assert (await server.send()).reason == "the payload has no ref"
    assert (await server.send(ref="main", zen="a", hook_id=1)).reason == "it is a ping"
    await server.triggers.set_paused("ci", ADA, paused=True)
    assert (await server.send(ref="main")).reason == "the trigger is paused"
    await server.triggers.set_paused("ci", ADA, paused=False)
    assert (await server.send(ref="main")).result == "duplicate"
    assert await server.count(RUNS.prefix()) == 0
    assert (await server.send(ref="v1")).result == "started"


async def test_a_failed_delivery_is_shown_and_can_be_repeated(server: Server) -> None:
    await server.create()
    with pytest.raises(Invalid, match="parameter version must match"):
        await server.send("latest", build=7)
    status = (await server.triggers.get("ci")).status
    assert (status.last_result, status.last_reason[:17]) == ("failed", "parameter version")
    change = TriggerChange(from_payload={"version": "build", "to": "absent"})
    await server.triggers.update("ci", change, ADA)
    run = await server.runs.get((await server.send("latest", build=7)).run)
    assert run.spec.arguments == {"version": "7", "to": "staging"}


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"from_payload": {}}, "version is required"),
        ({"from_payload": {"version": "a", "other": "b"}}, "has no parameter 'other'"),
        ({"from_payload": {"version": "a", "archive": "b"}}, "archive is a file"),
        ({"arguments": {"version": "1"}}, "in both"),
        ({"arguments": {"key": "hidden"}}, "key is secret"),
        ({"conditions": (PayloadCondition("ref", ()),)}, "no delivery would match"),
        ({"secret": "short"}, "fewer than 16 bytes"),
        ({"secret": f"{SECRET}\n"}, "one line"),
        ({"secret": f"whsec_{SECRET}"}, "not base64"),
    ],
)
async def test_an_invalid_trigger_is_not_stored(
    server: Server, fields: dict[str, object], message: str
) -> None:
    with pytest.raises(Invalid, match=message):
        await server.create(ADA, **fields)
    assert await server.count(TRIGGERS.prefix()) == 0


async def test_only_who_may_run_the_job_gets_a_secret(server: Server) -> None:
    with pytest.raises(Denied):
        await server.create(BOB)
    await server.create()
    with pytest.raises(Denied):
        await server.triggers.rotate("ci", SecretRotation(), BOB)
    with pytest.raises(Denied):
        await server.triggers.update("ci", TriggerChange(arguments={"to": "prod"}), BOB)


async def test_an_update_reads_an_unchanged_job_once(server: Server) -> None:
    await server.create()
    with patch.object(server.store, "range", wraps=server.store.range) as reads:
        await server.triggers.update("ci", TriggerChange(job="deploy"), ADA)
    assert sum("/jobs/deploy" in str(call) for call in reads.call_args_list) == 1


async def test_the_previous_secret_works_only_as_long_as_requested(server: Server) -> None:
    await server.create()
    rotated = await server.triggers.rotate("ci", SecretRotation(keep_previous_seconds=60), ADA)
    assert (await server.send("1")).result == "started"
    assert (await server.send("1", rotated.secret)).result == "duplicate"
    await server.clock.advance(60)
    with pytest.raises(Unauthenticated):
        await server.send("2")
    with pytest.raises(Invalid, match="has had this secret"):
        await server.triggers.rotate("ci", SecretRotation(secret=SECRET), ADA)


@pytest.mark.parametrize(("scheme", "kept"), [("standard", 0), ("github", 1)])
async def test_a_record_stays_while_its_delivery_is_valid(
    server: Server, scheme: str, kept: int
) -> None:
    async def records_after(days: int) -> int:
        await server.clock.advance(timedelta(days=days).total_seconds())
        await server.retention.collect(server.clock.now())
        return await server.count(DELIVERIES.prefix)

    await server.create(scheme=scheme)
    await server.send()
    assert await records_after(29) == 1
    assert await records_after(300) == kept
    await server.triggers.rotate("ci", SecretRotation(keep_previous_seconds=60), ADA)
    assert await records_after(0) == kept
    assert await records_after(1) == 0


@SCHEMES
async def test_a_restore_in_place_forgets_no_delivery(server: Server, scheme: str) -> None:
    await server.create(scheme=scheme)
    snapshot = await server.rows()
    await server.send("1")
    await server.roll_back(snapshot, is_known=True)
    assert (await server.send("1")).result == "duplicate"
    assert (await server.send("2")).result == "started"


@pytest.mark.parametrize("is_deleted", [False, True])
async def test_a_restore_revives_no_secret(server: Server, *, is_deleted: bool) -> None:
    await server.create()
    snapshot = await server.rows()
    if is_deleted:
        await server.triggers.delete("ci")
    else:
        await server.triggers.rotate("ci", SecretRotation(), ADA)
    plan = await server.roll_back(snapshot, is_known=True)
    assert [(entry.name, entry.outcome) for entry in plan.consequences] == [("ci", "revoked")]
    with pytest.raises(Unauthenticated, match="has no secret"):
        await server.send()
    await server.triggers.rotate("ci", SecretRotation(secret=NEW_SECRET), ADA)
    await server.clock.advance(1)
    assert (await server.send(secret=NEW_SECRET)).result == "started"


async def test_a_restore_onto_an_empty_server_keeps_the_secret(server: Server) -> None:
    await server.create(scheme="github")
    snapshot = await server.rows()
    await apply_plan(RecoveryPlan(dict.fromkeys(snapshot)), server.store.txn)
    plan = await server.roll_back(snapshot, is_known=True)
    assert [entry.outcome for entry in plan.consequences] == ["valid"]
    assert (await server.send()).result == "started"


async def test_what_was_signed_before_records_were_lost_is_rejected(server: Server) -> None:
    await server.create()
    snapshot = await server.rows()
    await server.send("1")
    await server.roll_back(snapshot, is_known=False)
    with pytest.raises(Unauthenticated, match="before the store went back in time"):
        await server.send("1")
    await server.clock.advance(1)
    assert (await server.send("2")).result == "started"


async def test_all_authors_of_a_trigger_are_requesters_of_its_workflow(server: Server) -> None:
    """After a colleague's change, who knew the secret or chose the arguments could approve."""
    steps = (Step("a", command=("true",)),)
    await server.jobs.update("deploy", replace(JOB, command=(), steps=steps), {})
    carol = replace(ADA, name="carol")

    async def requesters(tag: str, secret: str) -> set[str]:
        spec = (await server.runs.get((await server.send(tag, secret)).run)).spec
        return {spec.user, *spec.earlier_users}

    await server.create()
    await server.triggers.update("ci", TriggerChange(arguments={"to": "prod"}), carol)
    assert await requesters("1", SECRET) == {ADA.name, "carol"}
    await server.triggers.rotate("ci", SecretRotation(secret=NEW_SECRET), ADA)
    assert await requesters("2", NEW_SECRET) == {ADA.name, "carol"}


async def test_a_change_of_a_step_warns_about_the_trigger_of_its_workflow(server: Server) -> None:
    stored = await server.jobs.create("save", JobSpec(command=("true",)), {})
    steps = (Step("a", job="save"),)
    await server.jobs.update("deploy", replace(JOB, command=(), steps=steps), {})
    await server.create()
    assert await server.triggers.warnings_for(stored) == []
    variables = EnvVars(args=(Parameter("target", required=True),))
    dry_run = replace(stored, spec=replace(stored.spec, env_vars=variables))
    (warning,) = await server.triggers.warnings_for(dry_run)
    assert warning.startswith("trigger ci cannot start job deploy: ")
    assert "parameter target of job save is required" in warning


async def test_an_argument_that_a_step_rejects_is_rejected_at_once(server: Server) -> None:
    """The trigger was created, and rejected every delivery."""
    strict = EnvVars(args=(Parameter("stage", choices=("prod",)),))
    await server.jobs.create("inner", JobSpec(command=("true",), env_vars=strict), {})
    lax = EnvVars(args=(Parameter("stage", default="none"),))
    await server.jobs.update("deploy", JobSpec(steps=(Step("a", job="inner"),), env_vars=lax), {})
    with pytest.raises(Invalid, match="step a: parameter stage of job inner"):
        await server.create(arguments={"stage": "prd"}, from_payload={})
    await server.create(arguments={}, from_payload={"stage": "stage"})


async def test_the_counts_of_a_deleted_trigger_are_dropped(server: Server) -> None:
    """Its five metric series stayed until the server stopped."""
    await server.create()
    await server.send()
    await server.receiver.forget_deleted_triggers()
    assert server.receiver.counts == {("ci", "started"): 1}
    await server.triggers.delete("ci")
    await server.receiver.forget_deleted_triggers()
    assert not server.receiver.counts


async def test_a_generated_secret_has_the_32_bytes_that_gitlab_requires(server: Server) -> None:
    creation = TriggerCreation(name="ci", job="deploy", from_payload={"version": "tag"})
    secret = (await server.triggers.create(creation, ADA)).secret
    assert len(base64.b64decode(secret.removeprefix("whsec_"), validate=True)) == 32


async def test_a_secret_needs_no_padding(server: Server) -> None:
    padded = f"whsec_{base64.b64encode(bytes(32)).decode()}"
    await server.create(secret=padded.rstrip("="))
    assert (await server.send(secret=padded)).result == "started"
