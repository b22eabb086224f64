"""Token Secrets follow their ServiceAccounts."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest
from tests.support.orchestrator.controllers import Json, snapshot_of
from tests.support.orchestrator.token_key import shared_token_key

from decube.parts.orchestrator.controllers.runtime.plan import DeleteStep, UpdateStep
from decube.parts.orchestrator.controllers.service_account import ServiceAccountTokenController
from decube.parts.orchestrator.model.service_accounts import (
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
