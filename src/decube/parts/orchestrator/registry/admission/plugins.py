"""The built-in admission plugins for new objects, in the order in which they run.

A plugin is a function that completes an object, or raises `Refused`. Those that only check come
last. It gets the objects that the caches of this server have. Without them, an object is completed
as if there were no others.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.registry.admission.accounts import use_account
from decube.parts.orchestrator.registry.admission.classes import (
    choose_ingress_class,
    choose_storage_class,
)
from decube.parts.orchestrator.registry.admission.limits import (
    check_claim_limits,
    check_limits,
    set_usual_resources,
)
from decube.parts.orchestrator.registry.admission.priorities import (
    check_priority_class,
    set_priority,
)
from decube.parts.orchestrator.registry.admission.runtimes import use_runtime
from decube.parts.orchestrator.registry.admission.storage import protect_claim, protect_volume

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.known import Listers

    Plugin = Callable[[Object, Listers | None], Awaitable[None]]

PLUGINS: Final[Mapping[str, tuple[Plugin, ...]]] = {
    "pods": (set_usual_resources, use_account, set_priority, use_runtime, check_limits),
    "persistentvolumeclaims": (check_claim_limits, choose_storage_class, protect_claim),
    "persistentvolumes": (protect_volume,),
    "ingresses.networking.k8s.io": (choose_ingress_class,),
    "priorityclasses.scheduling.k8s.io": (check_priority_class,),
}


async def admit(kind: ResourceKind, item: Object, known: Listers | None) -> None:
    """Complete a new object. Raises `Refused`."""
    for plugin in PLUGINS.get(kind.title, ()):
        await plugin(item, known)
