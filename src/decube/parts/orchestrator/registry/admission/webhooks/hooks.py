"""The webhooks of all configurations, prepared for matching."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from decube.parts.orchestrator.registry.admission.matching import Match

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.known import Listers

_VERSION: Final = "admissionregistration.k8s.io/v1"


class Hook(NamedTuple):
    """One webhook. `place` identifies it: its configuration and its number there."""

    place: tuple[str, int]
    source: Object
    match: Match

    @property
    def name(self) -> str:
        """Its name, as in messages."""
        return str(self.source["name"])

    @property
    def is_optional(self) -> bool:
        """Whether a request continues if the webhook fails."""
        return self.source.get("failurePolicy") == "Ignore"


class Hooks:
    """The webhooks of the configurations of one kind, in the order in which they are called."""

    def __init__(self, kind: ResourceKind, known: Listers) -> None:
        self._kind = kind
        self._known = known
        self._seen: list[Object] = []
        self._hooks: tuple[Hook, ...] = ()

    async def all(self) -> tuple[Hook, ...]:
        """Return all webhooks. They are prepared again only after a change."""
        found = await self._known.all(self._kind)
        if found is not self._seen:
            self._hooks = tuple(
                Hook(
                    (configuration["metadata"]["name"], number),
                    source,
                    Match(source.get("rules") or (), source),
                )
                for configuration in found
                for number, source in enumerate(configuration.get("webhooks") or ())
            )
            self._seen = found
        return self._hooks
