"""The route by which an executor tells a rotation of the cluster's CA that it has the new one."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import msgspec

from decube.jobs.api.rest.executors import EXECUTOR_WORK, ExecutorName
from decube.keyring.confirmations import CONFIRMATIONS
from decube.keyring.phases import Confirmation
from decube.serving.rest.routing import STORE_ERRORS, post

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.store.protocol import Store


class TrustConfirmation(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The `rotation_generation` of the CAs that an executor has saved."""

    generation: Annotated[int, msgspec.Meta(ge=1, le=1 << 31)]


class TrustRoutes:
    """Stores the confirmations of executors. The end of a rotation deletes them."""

    def __init__(self, store: Store, clock: Clock) -> None:
        self._store = store
        self._clock = clock

    @post(
        "/api/v1/executors/{name}/trust",
        EXECUTOR_WORK,
        example={"generation": 3},
        errors=STORE_ERRORS,
        ignores_query=True,
    )
    async def confirm_executor_trust(
        self, name: ExecutorName, body: TrustConfirmation
    ) -> TrustConfirmation:
        """Confirm that an executor trusts the old and the new CA of a rotation."""

        def confirm(stored: Confirmation) -> Confirmation:
            # The time of the first confirmation says which runs have only the old CA.
            if stored.generation == body.generation:
                return stored
            return Confirmation(body.generation, self._clock.unix_s())

        row = CONFIRMATIONS.row(name)
        await row.update(self._store, confirm, default=Confirmation(), repairs=True)
        return body
