"""Writes the passwords of Ingresses into a Secret, which Traefik reads as a file of middlewares.

An Ingress whose users cannot be read gets no middleware, so Traefik does not serve it.
"""

from __future__ import annotations

import base64
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, override

import msgspec

from decube.controllers.https.records import secret_value
from decube.controllers.https.room import oldest_first, split_by_room
from decube.controllers.runtime.controller import Controller
from decube.controllers.runtime.plan import CreateStep, EventToRecord, ReconcilePlan, plan_update
from decube.controllers.runtime.watches import Watch
from decube.kube.api import Namespace
from decube.kube.kinds import INGRESSES, NAMESPACES, SECRETS
from decube.kube.metadata import annotations_of, namespace_of
from decube.model import https
from decube.model.addons import sites

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from decube.controllers.runtime.plan import Step
    from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot
    from decube.kube.api import Ingress, Secret
    from decube.kube.metadata import ObjectKey

_KEY: Final = ("", https.NAMESPACE)
_SECRET: Final = (https.NAMESPACE, "decube-ingress-passwords")
_MARKS: Final = (sites.PASSWORD_ANNOTATION.encode(), sites.MIDDLEWARE_PREFIX.encode())
_BYTES_MAX: Final = 900_000
_NO_ROOM: Final = "the cluster has too many passwords, so this Ingress is not served"


def _mentions_password(ingress: CachedObject | None) -> bool:
    return ingress is not None and any(map(ingress.raw_json_contains, _MARKS))


def _map_secret(changed: CachedObject, snapshot: CacheSnapshot) -> Iterable[ObjectKey]:
    neighbours = snapshot.list_undecoded_objects(INGRESSES, changed.namespace)
    return [_KEY] if changed.key == _SECRET or any(map(_mentions_password, neighbours)) else ()


class IngressPasswordController(Controller[Namespace]):
    """Keeps Traefik's file of passwords in line with the Ingresses and their Secrets."""

    name = "ingress-password-controller"
    kind = NAMESPACES
    watches = (
        Watch(NAMESPACES, lambda changed, _: [_KEY] if changed.key == _KEY else ()),
        Watch(INGRESSES, lambda *_: [_KEY], lambda *both: any(map(_mentions_password, both))),
        Watch(SECRETS, _map_secret),
    )
    workers = 1

    @override
    def plan(self, _: Namespace, snapshot: CacheSnapshot) -> ReconcilePlan:
        cached = filter(_mentions_password, snapshot.list_undecoded_objects(INGRESSES))
        ingresses = oldest_first(ingress.decode() for ingress in cached)
        middlewares, left_out = split_by_room(_middlewares(ingresses, snapshot), _BYTES_MAX)
        merged = {name: settings for own in middlewares for name, settings in own.items()}
        plan = ReconcilePlan(steps=[*_plan_secret(merged, snapshot)])
        # Admission has done this, unless a server of an earlier release took the write.
        plan.steps += [
            plan_update(ingress, _with_middleware)
            for ingress in ingresses
            if sites.annotations_with_middleware(ingress) != annotations_of(ingress)
        ]
        plan.events += [
            EventToRecord("RoutesFull", _NO_ROOM, is_warning=True, involved_object=ingress)
            for ingress in left_out
        ]
        return plan


def _middlewares(
    ingresses: Iterable[Ingress], snapshot: CacheSnapshot
) -> Iterator[tuple[Ingress, dict[str, Any]]]:
    for ingress in ingresses:
        name = sites.password_secret_of(ingress)
        if name and (secret := snapshot.get(SECRETS, namespace_of(ingress), name)):
            with suppress(ValueError):  # The diagnosis of the Ingress reports it.
                settings = {
                    "users": sites.read_users(secret.get("data") or {}),
                    "removeHeader": secret_value(secret, sites.REMOVE_HEADER_KEY) == b"true",
                }
                yield ingress, _with_https_first(ingress, {"basicAuth": settings})


def _with_https_first(ingress: Ingress, password: dict[str, Any]) -> dict[str, Any]:
    """Return the middlewares of an Ingress, which never ask for a password without its TLS."""
    name = sites.middleware_name(ingress)
    keeps_http = annotations_of(ingress).get(https.REDIRECT_ANNOTATION) == "false"
    if keeps_http or not ingress["spec"].get("tls"):
        return {name: password}
    redirect = {"redirectScheme": {"scheme": "https", "permanent": True}}
    steps = {f"{name}-https": redirect, f"{name}-users": password}
    return {name: {"chain": {"middlewares": list(steps)}}, **steps}


def _plan_secret(middlewares: dict[str, Any], snapshot: CacheSnapshot) -> Iterator[Step]:
    content = msgspec.json.encode({"http": {"middlewares": middlewares}})
    # Traefik rejects a file with an empty section.
    data = {"passwords.yaml": base64.b64encode(content).decode()} if middlewares else {}
    current = snapshot.get(SECRETS, *_SECRET)
    if current is None and data:
        created: Secret = {
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": {"namespace": _SECRET[0], "name": _SECRET[1]},
            "data": data,
        }
        yield CreateStep(SECRETS, created)
    elif current is not None and (current.get("data") or {}) != data:
        yield plan_update(current, lambda old: {**old, "data": data})


def _with_middleware(ingress: Ingress) -> Ingress:
    annotations = sites.annotations_with_middleware(ingress)
    return {**ingress, "metadata": {**ingress["metadata"], "annotations": annotations}}
