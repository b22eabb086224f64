"""The subresource `serviceaccounts/token`, which `kubectl create token` and agents use."""

from __future__ import annotations

from datetime import timedelta
from typing import TYPE_CHECKING, Any, Final

from decube.kit.offload import offload
from decube.model.timestamps import rfc3339
from decube.parts.orchestrator.identity.account_tokens import BINDABLE, user_name
from decube.parts.orchestrator.identity.token_key import ISSUER
from decube.parts.orchestrator.model.errors import (
    bad_request,
    conflict,
    forbidden,
    invalid,
    not_found,
)
from decube.parts.orchestrator.model.field_errors import FieldErrors
from decube.parts.orchestrator.model.kinds import ResourceKind
from decube.parts.orchestrator.model.node_users import node_of
from decube.parts.orchestrator.registry.decoding import decode_request_object
from decube.parts.orchestrator.registry.weights import weight_of

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.kit.ids import Ids
    from decube.parts.orchestrator.apiserver.request import Target
    from decube.parts.orchestrator.identity.token_key import TokenKey
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.cache.listers import Listers
    from decube.parts.orchestrator.registry.options import WriteOptions

REQUESTS: Final = ResourceKind(
    group="authentication.k8s.io",
    version="v1",
    resource="tokenrequests",
    kind="TokenRequest",
    is_namespaced=True,
    verbs=("create",),
)
_USUAL_S: Final = 3600
_MIN_S: Final = 600
_MAX_S: Final = 1 << 32
_OF_PODS_S: Final = 3607
"""What the token volume of a pod asks for. Programs that read its file only once keep working."""
_EXTENDED_S: Final = 365 * 24 * 3600


class TokenRequests:
    """Issues tokens of service accounts."""

    def __init__(self, key: TokenKey, known: Listers, clock: Clock, ids: Ids) -> None:
        self._key = key
        self._known = known
        self._clock = clock
        self._ids = ids

    async def answer(self, target: Target, sent: Object, options: WriteOptions) -> Object:
        """Return the request with a token in its status. Raises `Refused`."""
        request = await offload(
            await weight_of(REQUESTS, sent), decode_request_object, REQUESTS, sent, options
        )
        account = await self._known.get(target.kind, *target.place)
        if account is None:
            raise not_found(target.kind, target.name)
        now = self._clock.now()
        metadata, spec = _metadata(request["metadata"], account), request["spec"]
        spec["audiences"] = spec.get("audiences") or [ISSUER]
        if spec.get("expirationSeconds") is None:
            spec["expirationSeconds"] = _USUAL_S
        duration_s = spec["expirationSeconds"]
        _check(request)
        bound = await self._bound(target, spec.get("boundObjectRef") or {})
        _check_node(target, options, bound)
        begins_s = int(now.timestamp())
        about: dict[str, Any] = {"namespace": target.namespace, "serviceaccount": _named(account)}
        about |= bound
        lasts_s = duration_s
        if "pod" in bound and duration_s == _OF_PODS_S and spec["audiences"] == [ISSUER]:
            about["warnafter"], lasts_s = begins_s + duration_s, _EXTENDED_S
        token = self._key.sign(
            {
                "aud": spec["audiences"],
                "exp": begins_s + lasts_s,
                "iat": begins_s,
                "iss": ISSUER,
                "jti": self._ids.uid(),
                "kubernetes.io": about,
                "nbf": begins_s,
                "sub": user_name(*target.place),
            }
        )
        end = rfc3339(now + timedelta(seconds=duration_s))
        return {
            **request,
            "metadata": {**metadata, "creationTimestamp": rfc3339(now)},
            "status": {"token": token, "expirationTimestamp": end},
        }

    async def _bound(self, target: Target, wanted: dict[str, str]) -> dict[str, Any]:
        """Return the claims about the object to which a token is bound. Raises `Refused`."""
        if not wanted:
            return {}
        title = wanted.get("kind", "")
        kind = BINDABLE.get(title.lower())
        if kind is None or (wanted.get("apiVersion"), title) != (kind.api_version, kind.kind):
            about = f"{wanted.get('apiVersion', '')}, Kind={title}"
            raise bad_request(f"cannot bind token to object of type {about}")
        name = wanted.get("name", "")
        item = await self._known.get(kind, target.namespace if kind.is_namespaced else "", name)
        if item is None:
            raise not_found(kind, name)
        uid = item["metadata"]["uid"]
        if wanted.get("uid", uid) != uid:
            text = (
                f"the UID in the bound object reference ({wanted['uid']}) does not match the UID "
                "in record. The object might have been deleted and then recreated"
            )
            raise conflict(kind, name, text)
        bound = {kind.singular: _named(item)}
        if kind is BINDABLE["pod"]:
            if item["spec"].get("serviceAccountName") != target.name:
                raise bad_request(
                    f'cannot bind token for serviceaccount "{target.name}" to pod running with '
                    "different serviceaccount name."
                )
            if node_name := item["spec"].get("nodeName"):
                node = await self._known.get(BINDABLE["node"], "", node_name)
                bound["node"] = {"name": node_name, "uid": ""} if node is None else _named(node)
        return bound


def _check_node(target: Target, options: WriteOptions, bound: dict[str, Any]) -> None:
    """Give an agent only tokens that end with one of its pods. Raises `Refused`."""
    node = "" if options.user is None else node_of(options.user)
    if node and ("pod" not in bound or bound.get("node", {}).get("name") != node):
        text = f'node "{node}" can only request tokens that are bound to a pod on itself'
        raise forbidden(target.kind, target.name, text)


def _named(item: Object) -> dict[str, str]:
    return {name: item["metadata"][name] for name in ("name", "uid")}


def _metadata(given: dict[str, Any], account: Object) -> dict[str, Any]:
    """Return the metadata of the answer, those of the account. Raises `Refused`."""
    own = {name: account["metadata"][name] for name in ("name", "namespace", "uid")}
    for name in ("name", "namespace"):
        if given.get(name, own[name]) != own[name]:
            causes = FieldErrors()
            text = f"must match the service account {name} if specified"
            causes.invalid(f"metadata.{name}", given[name], text)
            raise invalid(REQUESTS, own["name"], causes)
    if given.get("uid", own["uid"]) != own["uid"]:
        text = (
            f"the UID in the token request ({given['uid']}) does not match the UID of the service "
            f"account ({own['uid']})"
        )
        raise conflict(REQUESTS, own["name"], text)
    return {**given, **own}


def _check(request: Object) -> None:
    """Check how long the token will last. Raises `Refused`."""
    causes, duration_s = FieldErrors(), request["spec"]["expirationSeconds"]
    field = "spec.expirationSeconds"
    if duration_s < _MIN_S:
        causes.invalid(field, duration_s, "may not specify a duration less than 10 minutes")
    if duration_s > _MAX_S:
        causes.invalid(field, duration_s, "may not specify a duration larger than 2^32 seconds")
    if attestations := request["spec"].get("attestations"):
        text = "attestations may only be specified with a webhook bound object reference"
        causes.invalid("spec.attestations", attestations, text)
    if causes:
        raise invalid(REQUESTS, "", causes)
