"""The subresource `serviceaccounts/token`, which `kubectl create token` and agents use."""

from __future__ import annotations

from datetime import timedelta
from typing import TYPE_CHECKING, Any, Final

from decube.access.users import service_account_user_name
from decube.apiserver.identity.account_tokens import BINDABLE_KINDS
from decube.kit.errors import Denied
from decube.kit.ids import RandomIds
from decube.kit.offload import offload
from decube.kube.errors import bad_request, conflict, forbidden, invalid, not_found
from decube.kube.field_errors import FieldErrorList
from decube.kube.kinds import ResourceKind
from decube.kube.metadata import Object, uid_of
from decube.kube.node_users import node_name_of_user
from decube.model.timestamps import rfc3339
from decube.registry.admission.plugins.node_restriction import validate_node_token_request
from decube.registry.cpu_cost import estimate_validation_cpu_cost
from decube.registry.decoding import decode_request_object

if TYPE_CHECKING:
    from decube.access.namespace_trust import NamespaceTrust
    from decube.apiserver.http.request_info import ResourceRequest
    from decube.apiserver.identity.token_key import TokenSigningKey
    from decube.kit.clock import Clock
    from decube.registry.cache.listers import ObjectLister
    from decube.registry.options import WriteOptions
    from decube.registry.service import Registry

_TOKEN_REQUESTS: Final = ResourceKind(
    group="authentication.k8s.io",
    version="v1",
    resource="tokenrequests",
    kind="TokenRequest",
    is_namespaced=True,
    verbs=("create",),
)
_DEFAULT_EXPIRATION_S: Final = 3600
_EXPIRATION_S_MIN: Final = 600
_EXPIRATION_S_MAX: Final = 1 << 32
_PROJECTED_EXPIRATION_S: Final = 3607
"""Requested by a pod's default token volume, and extended for programs that read it only once."""
_EXTENDED_EXPIRATION_S: Final = 365 * 24 * 3600


class TokenRequestHandler:
    """Issues service account tokens."""

    def __init__(
        self,
        key: TokenSigningKey,
        registry: Registry,
        listers: ObjectLister,
        trust: NamespaceTrust,
        clock: Clock,
    ) -> None:
        self._key = key
        self._registry = registry
        self._listers = listers
        self._clock = clock
        self._trust = trust
        self._ids = RandomIds()

    async def handle(self, target: ResourceRequest, sent: Object, options: WriteOptions) -> Object:
        """Return the TokenRequest with a new token in its status. Raises `StatusError`."""
        request = await offload(
            await estimate_validation_cpu_cost(_TOKEN_REQUESTS, sent),
            decode_request_object,
            _TOKEN_REQUESTS,
            sent,
            options,
        )
        account = await self._listers.get_from_cache_or_store(target.kind, *target.key)
        if account is None:
            raise not_found(target.kind, target.name)
        request["metadata"] = _complete_token_request_metadata(request["metadata"], account)
        audiences = request["spec"].get("audiences") or [""]
        self._set_defaults(request["spec"])
        request = await self._registry.admit_subresource_create(target.kind, request, options)
        now, spec = self._clock.now(), request["spec"]
        # A mutation can change and remove fields.
        metadata = _complete_token_request_metadata(request["metadata"], account)
        self._set_defaults(spec)
        duration_s = spec["expirationSeconds"]
        _validate_token_request(request)
        bound = await self._jwt_claims_for_bound_object(target, spec.get("boundObjectRef"))
        if options.user is not None and (node := node_name_of_user(options.user)):
            await validate_node_token_request(
                node, target.key, bound.get("pod"), audiences, self._listers
            )
        if not set(spec["audiences"]) <= set(self._key.audiences):
            await self._require_trust(target)
        issued_s = int(now.timestamp())
        claims: dict[str, Any] = {
            "namespace": target.namespace,
            "serviceaccount": _name_and_uid_jwt_claim(account),
        }
        claims |= bound
        lifetime_s = duration_s
        if (
            "pod" in bound
            and duration_s == _PROJECTED_EXPIRATION_S
            and spec["audiences"] == list(self._key.audiences)
        ):
            claims["warnafter"], lifetime_s = issued_s + duration_s, _EXTENDED_EXPIRATION_S
        token = self._key.sign(
            {
                "aud": spec["audiences"],
                "exp": issued_s + lifetime_s,
                "iat": issued_s,
                "iss": self._key.issuer,
                "jti": self._ids.uid(),
                "kubernetes.io": claims,
                "nbf": issued_s,
                "sub": service_account_user_name(*target.key),
            }
        )
        expiration = rfc3339(now + timedelta(seconds=duration_s))
        return {
            **request,
            "metadata": {**metadata, "creationTimestamp": rfc3339(now)},
            "status": {"token": token, "expirationTimestamp": expiration},
        }

    async def _require_trust(self, target: ResourceRequest) -> None:
        """Deny a team the identity of an earlier one. Others are reused as in Kubernetes."""
        try:
            await self._trust.require(target.namespace, only_of_teams=True)
        except Denied as error:
            raise forbidden(target.kind, target.name, error.message) from error

    def _set_defaults(self, spec: Object) -> None:
        spec["audiences"] = spec.get("audiences") or list(self._key.audiences)
        if spec.get("expirationSeconds") is None:
            spec["expirationSeconds"] = _DEFAULT_EXPIRATION_S

    async def _jwt_claims_for_bound_object(
        self, target: ResourceRequest, reference: dict[str, str] | None
    ) -> dict[str, Any]:
        """Return the JWT claims for the object in `spec.boundObjectRef`. Raises `StatusError`."""
        if reference is None:
            return {}
        kind_name = reference.get("kind", "")
        kind = BINDABLE_KINDS.get(kind_name.lower())
        group, _, version = reference.get("apiVersion", "").rpartition("/")
        if kind is None or (group, kind_name) != (kind.group, kind.kind):
            group_version_kind = f"{group}/{version}, Kind={kind_name}"
            raise bad_request(f"cannot bind token to object of type {group_version_kind}")
        name = reference.get("name", "")
        obj = await self._listers.get_from_cache_or_store(
            kind, target.namespace if kind.is_namespaced else "", name
        )
        if obj is None:
            raise not_found(kind, name)
        uid = uid_of(obj)
        if reference.get("uid", uid) != uid:
            message = (
                f"the UID in the bound object reference ({reference['uid']}) does not match the "
                "UID in record. The object might have been deleted and then recreated"
            )
            raise conflict(kind, name, message)
        bound = {kind.singular: _name_and_uid_jwt_claim(obj)}
        if kind is BINDABLE_KINDS["pod"]:
            if obj["spec"].get("serviceAccountName") != target.name:
                raise bad_request(
                    f'cannot bind token for serviceaccount "{target.name}" to pod running with '
                    "different serviceaccount name."
                )
            if node_name := obj["spec"].get("nodeName"):
                node = await self._listers.get_from_cache_or_store(
                    BINDABLE_KINDS["node"], "", node_name
                )
                bound["node"] = (
                    {"name": node_name, "uid": ""}
                    if node is None
                    else _name_and_uid_jwt_claim(node)
                )
        return bound


def _name_and_uid_jwt_claim(obj: Object) -> dict[str, str]:
    return {name: obj["metadata"][name] for name in ("name", "uid")}


def _complete_token_request_metadata(given: dict[str, Any], account: Object) -> dict[str, Any]:
    """Return a TokenRequest's metadata, completed with the ServiceAccount's name and UID.

    Raises `StatusError` if the request names a different ServiceAccount.
    """
    expected = {name: account["metadata"][name] for name in ("name", "namespace", "uid")}
    for name in ("name", "namespace"):
        if given.get(name, expected[name]) != expected[name]:
            errors = FieldErrorList()
            message = f"must match the service account {name} if specified"
            errors.invalid(f"metadata.{name}", given[name], message)
            raise invalid(_TOKEN_REQUESTS, expected["name"], errors)
    if given.get("uid", expected["uid"]) != expected["uid"]:
        message = (
            f"the UID in the token request ({given['uid']}) does not match the UID of the service "
            f"account ({expected['uid']})"
        )
        raise conflict(_TOKEN_REQUESTS, expected["name"], message)
    return {**given, **expected}


def _validate_token_request(request: Object) -> None:
    """Validate `expirationSeconds` and `attestations`. Raises `StatusError`."""
    errors, duration_s = FieldErrorList(), request["spec"]["expirationSeconds"]
    field = "spec.expirationSeconds"
    if duration_s < _EXPIRATION_S_MIN:
        errors.invalid(field, duration_s, "may not specify a duration less than 10 minutes")
    if duration_s > _EXPIRATION_S_MAX:
        errors.invalid(field, duration_s, "may not specify a duration larger than 2^32 seconds")
    if attestations := request["spec"].get("attestations"):
        message = "attestations may only be specified with a webhook bound object reference"
        errors.invalid("spec.attestations", attestations, message)
    if errors:
        raise invalid(_TOKEN_REQUESTS, "", errors)
