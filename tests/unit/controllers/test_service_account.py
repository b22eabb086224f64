"""Token Secrets follow their ServiceAccounts."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest
from tests.support.orchestrator.controllers import Json, cluster, snapshot_of
from tests.support.orchestrator.token_key import shared_token_key

from decube.controllers.runtime.plan import DeleteStep, UpdateStep
from decube.controllers.service_account import ServiceAccountTokenController
from decube.kube.kinds import SECRETS, SERVICE_ACCOUNTS
from decube.kube.service_accounts import (
    ACCOUNT_NAME_ANNOTATION,
    ACCOUNT_UID_ANNOTATION,
    TOKEN_SECRET_TYPE,
)


@pytest.mark.parametrize(("uid", "step"), [("", UpdateStep), ("1", UpdateStep), ("2", DeleteStep)])
def test_only_the_secret_of_another_account_is_deleted(uid: str, step: type) -> None:
    """An empty annotation counted as another uid."""
    metadata = {"name": "a", "namespace": "default", "uid": "1"}
    account = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata}
    secret: Json = {"apiVersion": "v1", "kind": "Secret", "type": TOKEN_SECRET_TYPE}
    secret["metadata"] = metadata | {
        "annotations": {ACCOUNT_NAME_ANNOTATION: "a", ACCOUNT_UID_ANNOTATION: uid},
        "creationTimestamp": "2020-01-01T00:00:00Z",
    }
    snapshot = snapshot_of(datetime(2026, 1, 1, tzinfo=UTC), account)
    plan = ServiceAccountTokenController(shared_token_key(), "").plan(secret, snapshot)
    assert [*map(type, plan.steps)] == [step]


async def test_only_a_deleted_token_secret_leaves_the_secrets_of_its_account() -> None:
    """The reference stayed, and `kubectl describe` showed it as not found."""
    async with cluster() as running:
        kept = [{"name": "opaque"}, {"name": "future"}]
        account = {"metadata": {"name": "a"}, "secrets": [{"name": "token"}, *kept]}
        await running.create(SERVICE_ACCOUNTS, account)
        for name, secret_type in (("opaque", "Opaque"), ("token", TOKEN_SECRET_TYPE)):
            metadata = {"name": name, "annotations": {ACCOUNT_NAME_ANNOTATION: "a"}}
            await running.create(SECRETS, {"metadata": metadata, "type": secret_type})
        await running.until(lambda: any("data" in item for item in running.all(SECRETS)), "a token")
        for name in ("opaque", "token"):
            await running.delete(SECRETS, name)
        await running.until(
            lambda: kept in (item.get("secrets") for item in running.all(SERVICE_ACCOUNTS)),
            "the reference is removed",
        )
