"""The controllers of API credentials for pods: service accounts, the root CA and tokens."""

from __future__ import annotations

import base64
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Final, NamedTuple, override

import msgspec

from decube.apiserver.identity.account_tokens import (
    PREVIOUS_TOKEN_ANNOTATION,
    is_token_of_earlier_key,
    issue_legacy_token,
    token_digest,
)
from decube.controllers.runtime.controller import Controller, CustomQueueController
from decube.controllers.runtime.indexes import ObjectIndex
from decube.controllers.runtime.plan import (
    CreateStep,
    ReconcilePlan,
    UpdateStep,
    plan_delete,
    plan_update,
    send_api_writes,
)
from decube.controllers.runtime.snapshot import CachedObject, new_partial_object_decoder
from decube.controllers.runtime.watches import MapFunc, Watch
from decube.kube.api import ConfigMap, Namespace, ObjectMeta, Secret, ServiceAccount
from decube.kube.kinds import CONFIG_MAPS, NAMESPACES, SECRETS, SERVICE_ACCOUNTS
from decube.kube.metadata import (
    ObjectKey,
    annotations_of,
    is_terminating,
    key_of,
    name_of,
    namespace_of,
    uid_of,
    with_annotations,
)
from decube.kube.service_accounts import (
    ACCOUNT_NAME_ANNOTATION,
    ACCOUNT_UID_ANNOTATION,
    ROOT_CA_CONFIG_MAP,
    TOKEN_SECRET_TYPE,
)
from decube.reconcile.informer import EntryChange, list_and_watch

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from decube.apiserver.identity.token_key import TokenSigningKey
    from decube.controllers.runtime.controller import ControllerContext
    from decube.controllers.runtime.snapshot import CacheSnapshot
    from decube.reconcile.queue import WorkQueue
    from decube.registry.storage.selection import IndexedObjectFields

_DEFAULT_SERVICE_ACCOUNT: Final = "default"
_ROOT_CA_ANNOTATIONS: Final = {
    "kubernetes.io/description": "Contains a CA bundle that can be used to verify the "
    "kube-apiserver when using internal endpoints such as the internal service IP or "
    "kubernetes.default.svc. No other usage is guaranteed across distributions of Kubernetes "
    "clusters."
}
_ACCOUNT_GRACE: Final = timedelta(seconds=10)
"""How long a new token Secret waits for its ServiceAccount to be created."""
_ACCOUNT_POLL_S: Final = 1.0


def _map_named_object_to_its_namespace(name: str) -> MapFunc:
    """Return a watch handler that enqueues the Namespace of each changed object with this name."""
    return lambda changed, _: [("", changed.namespace)] if changed.name == name else []


class DefaultServiceAccountController(Controller[Namespace]):
    """Creates the ServiceAccount `default` in every namespace."""

    name = "serviceaccount-controller"
    kind = NAMESPACES
    watches = (
        Watch(SERVICE_ACCOUNTS, _map_named_object_to_its_namespace(_DEFAULT_SERVICE_ACCOUNT)),
    )

    @override
    def plan(self, namespace: Namespace, snapshot: CacheSnapshot) -> ReconcilePlan:
        account: ServiceAccount = {
            "metadata": {"namespace": name_of(namespace), "name": _DEFAULT_SERVICE_ACCOUNT}
        }
        if (
            is_terminating(namespace)
            or snapshot.get(SERVICE_ACCOUNTS, *key_of(account)) is not None
        ):
            return ReconcilePlan()
        return ReconcilePlan([CreateStep(SERVICE_ACCOUNTS, account)])


class RootCaPublisherController(Controller[Namespace]):
    """Publishes the CA bundle as the ConfigMap `kube-root-ca.crt` in every namespace."""

    name = "root-ca-certificate-publisher-controller"
    kind = NAMESPACES
    watches = (Watch(CONFIG_MAPS, _map_named_object_to_its_namespace(ROOT_CA_CONFIG_MAP)),)

    def __init__(self, ca_bundle: str) -> None:
        self._data = {"ca.crt": ca_bundle}

    @override
    def plan(self, namespace: Namespace, snapshot: CacheSnapshot) -> ReconcilePlan:
        if is_terminating(namespace):
            return ReconcilePlan()
        config_map = snapshot.get(CONFIG_MAPS, name_of(namespace), ROOT_CA_CONFIG_MAP)
        if config_map is None:
            metadata: ObjectMeta = {
                "namespace": name_of(namespace),
                "name": ROOT_CA_CONFIG_MAP,
                "annotations": _ROOT_CA_ANNOTATIONS,
            }
            config_map = {"metadata": metadata, "data": self._data}
            return ReconcilePlan([CreateStep(CONFIG_MAPS, config_map)])
        if config_map.get("data") == self._data:
            return ReconcilePlan()
        return ReconcilePlan([plan_update(config_map, self._with_ca_bundle)])

    def _with_ca_bundle(self, config_map: ConfigMap) -> ConfigMap:
        return {**config_map, "data": self._data}


class _PartialSecret(msgspec.Struct):
    type: str = ""


_SECRET_TYPE: Final = new_partial_object_decoder(_PartialSecret)


def _map_token_secret_to_own_key(
    secret: CachedObject[Secret], _: CacheSnapshot
) -> Iterator[ObjectKey]:
    if secret.decode_selected_fields(_SECRET_TYPE).type == TOKEN_SECRET_TYPE:
        yield secret.key


def _account_name_if_token_secret(secret: CachedObject[Secret]) -> list[str]:
    is_token = secret.decode_selected_fields(_SECRET_TYPE).type == TOKEN_SECRET_TYPE
    return [annotations_of(secret.decode()).get(ACCOUNT_NAME_ANNOTATION, "")] if is_token else []


_TOKENS_BY_ACCOUNT: Final = ObjectIndex(SECRETS, _account_name_if_token_secret)


def _map_account_to_token_secrets(
    account: CachedObject[ServiceAccount], snapshot: CacheSnapshot
) -> list[ObjectKey]:
    return _TOKENS_BY_ACCOUNT.find_keys(snapshot, account.name, account.namespace)


class ServiceAccountTokenController(Controller[Secret]):
    """Fills a Secret of the type `kubernetes.io/service-account-token` with a non-expiring token.

    Deletes the Secret when its ServiceAccount is deleted. Like upstream's `TokensController`.
    """

    name = "serviceaccount-token-controller"
    kind = SECRETS
    watches = (
        Watch(SECRETS, _map_token_secret_to_own_key),
        Watch(SERVICE_ACCOUNTS, _map_account_to_token_secrets),
    )

    def __init__(self, token_key: TokenSigningKey, ca_certificate: str) -> None:
        self._token_key = token_key
        self._ca_certificate = ca_certificate

    @override
    def plan(self, secret: Secret, snapshot: CacheSnapshot) -> ReconcilePlan:
        if secret.get("type") != TOKEN_SECRET_TYPE or is_terminating(secret):
            return ReconcilePlan()
        annotations, namespace = annotations_of(secret), namespace_of(secret)
        account_name = annotations.get(ACCOUNT_NAME_ANNOTATION, "")
        account_uid = annotations.get(ACCOUNT_UID_ANNOTATION, "")
        account = snapshot.get(SERVICE_ACCOUNTS, namespace, account_name)
        if account is None or account_uid not in ("", uid_of(account)):
            age = snapshot.now - datetime.fromisoformat(secret["metadata"]["creationTimestamp"])
            if age < _ACCOUNT_GRACE:
                return ReconcilePlan(requeue_after_s=_ACCOUNT_POLL_S)
            return ReconcilePlan([plan_delete(secret)])
        stored, values = secret.get("data", {}), {"ca.crt": self._ca_certificate}
        if not stored.get("namespace"):
            values["namespace"] = namespace
        added, token = {ACCOUNT_UID_ANNOTATION: uid_of(account)}, stored.get("token", "")
        if token and is_token_of_earlier_key(self._token_key, base64.b64decode(token)):
            added[PREVIOUS_TOKEN_ANNOTATION], token = token_digest(base64.b64decode(token)), ""
        if not token:
            values["token"] = issue_legacy_token(self._token_key, account, name_of(secret))
        data = {key: base64.b64encode(value.encode()).decode() for key, value in values.items()}
        if data.items() <= stored.items() and account_uid:
            return ReconcilePlan()

        def mutate(current: Secret) -> Secret:
            current = with_annotations(current, added)
            return {**current, "data": {**current.get("data", {}), **data}}

        # With the uid of a former account, the Secret would be deleted.
        return ReconcilePlan([plan_update(secret, mutate)], is_irreversible=not account_uid)


class _DeletedTokenSecret(NamedTuple):
    namespace: str
    name: str
    account_name: str
    account_uid: str


class TokenSecretReferenceCleanupController(CustomQueueController[_DeletedTokenSecret]):
    """Removes a deleted token Secret from its account's `secrets`, like `removeSecretReference`.

    It reacts only to delete events: a ServiceAccount may name a Secret that is created later.
    """

    name = "serviceaccount-token-reference-controller"
    workers = 1

    @override
    async def feed_work_queue(
        self, context: ControllerContext, queue: WorkQueue[_DeletedTokenSecret]
    ) -> None:
        def enqueue(changes: Iterable[EntryChange[IndexedObjectFields]]) -> None:
            for old, new in changes:
                if old is None or new is not None or _SECRET_TYPE(old).type != TOKEN_SECRET_TYPE:
                    continue
                secret = CachedObject(SECRETS, old).decode()
                annotations = annotations_of(secret)
                name = annotations.get(ACCOUNT_NAME_ANNOTATION, "")
                uid = annotations.get(ACCOUNT_UID_ANNOTATION, "")
                queue.add(_DeletedTokenSecret(*key_of(secret), name, uid))

        await list_and_watch(context.watch_cache_of_kind(SECRETS), enqueue)

    @override
    async def reconcile(self, token: _DeletedTokenSecret, context: ControllerContext) -> None:
        def mutate(account: ServiceAccount) -> ServiceAccount:
            references = account.get("secrets") or []
            kept = [reference for reference in references if reference.get("name") != token.name]
            if kept == references or token.account_uid not in ("", uid_of(account)):
                return account
            return {**account, "secrets": kept}

        step = UpdateStep(SERVICE_ACCOUNTS, token.namespace, token.account_name, mutate)
        (await send_api_writes(context.registry, [step])).raise_if_any_write_failed()
