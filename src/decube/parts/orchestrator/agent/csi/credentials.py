"""What a driver gets besides the volume: the values of Secrets, and tokens of the pod."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.parts.orchestrator.agent.csi.uses import takes_tokens_as_secrets, wanted_tokens

if TYPE_CHECKING:
    from decube.parts.orchestrator.agent.references import References
    from decube.parts.orchestrator.model.metadata import Object

_TOKENS: Final = "csi.storage.k8s.io/serviceAccount.tokens"


class Credentials:
    """Reads them when they are needed. All methods raise `DecubeError`."""

    def __init__(self, references: References) -> None:
        self._references = references

    async def secret(self, place: tuple[str, str] | None) -> dict[str, str]:
        """Return the values of a Secret, if a volume names one."""
        return {} if place is None else await self._references.secret_texts(place)

    async def tokens(
        self, pod: Object, driver: Object | None
    ) -> tuple[dict[str, str], dict[str, str]]:
        """Return the tokens of a pod that a driver wants, as attributes or as secrets."""
        found = {}
        for audience, seconds in wanted_tokens(driver):
            token = await self._references.token(pod, audience, seconds)
            found[audience] = {"token": token.text, "expirationTimestamp": token.expires}
        if not found:
            return {}, {}
        given = {_TOKENS: msgspec.json.encode(found).decode()}
        return ({}, given) if takes_tokens_as_secrets(driver) else (given, {})
