"""What the leader remembers about an ACME certificate, so that the next leader continues with it.

A record is a Secret in `kube-system`, out of reach of the Ingress's owner. It has a copy of the
certificate: deleting an application and deploying it again must not use up the CA's rate limits.
"""

from __future__ import annotations

import base64
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kube.errors import StatusError
from decube.kube.kinds import SECRETS
from decube.kube.metadata import CONTROLLER_FIELD_MANAGER, uid_of
from decube.model import https
from decube.model.https import AcmeSettings, CertificateProblem
from decube.registry.options import WriteOptions

if TYPE_CHECKING:
    from decube.controllers.runtime.snapshot import CacheSnapshot
    from decube.kube.api import Secret
    from decube.registry.service import Registry

RECORD_LABEL: Final = "decube.io/acme-order"
"""Its value is the namespace that ordered."""
_KEY: Final = "record.json"
_MESSAGE_LENGTH_MAX: Final = 600
_REJECTED_S: Final = (300.0, 6 * 3600.0)
"""The first and the longest pause. Let's Encrypt allows five failed validations an hour."""
_UNAVAILABLE_S: Final = (10.0, 1800.0)
_RETRY_AFTER_S_MAX: Final = 8 * 86_400.0


class CaFailure(Exception):
    """A request to the CA failed. After a temporary failure, the order can continue."""

    def __init__(
        self, message: str, hint: str, *, is_temporary: bool = False, retry_after_s: float = 0
    ) -> None:
        super().__init__(message)
        self.problem = CertificateProblem("OrderFailed", message[:_MESSAGE_LENGTH_MAX], hint)
        self.is_temporary = is_temporary
        self.retry_after_s = min(retry_after_s, _RETRY_AFTER_S_MAX)


class OrderRecord(msgspec.Struct, kw_only=True):
    """The certificate of some hosts, the open order, and the backoff. Times are Unix times."""

    chain: str = ""
    key: str = ""
    issued_at_s: float = 0
    renew_at_s: float = 0
    check_renewal_at_s: float = 0
    order_url: str = ""
    order_key: str = ""
    ordered_at_s: float = 0
    failures: int = 0
    problem: CertificateProblem | None = None
    retry_at_s: float = 0
    blocked_until_s: float = 0
    """The CA's `Retry-After`, which holds even if the settings change."""
    account: str = ""
    settings_version: str = ""
    written_at_s: float = 0
    namespace: str = ""
    directory: str = ""
    created_at_s: float = 0

    def note_failure(self, failure: CaFailure, now_s: float) -> None:
        """Back off, and give up the order unless it can continue."""
        first_s, longest_s = _UNAVAILABLE_S if failure.is_temporary else _REJECTED_S
        self.retry_at_s = now_s + min(first_s * 2 ** min(self.failures, 16), longest_s)
        self.blocked_until_s = now_s + failure.retry_after_s
        self.failures += 1
        self.problem = failure.problem
        if not failure.is_temporary:
            self.order_url = self.order_key = ""


class Account(msgspec.Struct, frozen=True):
    """The ACME settings, with the uid and `resourceVersion` of their Secret."""

    settings: AcmeSettings
    uid: str
    version: str


def read_account(snapshot: CacheSnapshot) -> Account | None:
    """Return the cluster's ACME account; None without valid settings and agreed terms."""
    if secret := snapshot.get(SECRETS, https.NAMESPACE, https.SETTINGS_SECRET):
        with suppress(msgspec.DecodeError):
            text = secret_value(secret, https.SETTINGS_KEY)
            settings = msgspec.json.decode(text, type=AcmeSettings)
            if settings.terms_agreed_at:
                return Account(settings, uid_of(secret), secret["metadata"]["resourceVersion"])
    return None


def secret_value(secret: Secret, key: str) -> bytes:
    """Return a value of a Secret, empty if it is missing."""
    return base64.b64decode((secret.get("data") or {}).get(key) or "")


def decode_record(secret: Secret) -> OrderRecord:
    """Return the record in a Secret, or an empty one if it is damaged."""
    try:
        return msgspec.json.decode(secret_value(secret, _KEY), type=OrderRecord)
    except msgspec.DecodeError:
        return OrderRecord()


def list_records(snapshot: CacheSnapshot, namespace: str) -> list[OrderRecord]:
    """Return the records of a namespace, also those of deleted ones with its name."""
    cached = snapshot.list_undecoded_objects(SECRETS, https.NAMESPACE)
    own = (secret for secret in cached if secret.labels.get(RECORD_LABEL) == namespace)
    return [decode_record(secret.decode()) for secret in own]


async def load_record(registry: Registry, name: str) -> OrderRecord:
    """Read a record from the store: a stale one would repeat an order. Raises `StatusError`."""
    try:
        return decode_record(await registry.get(SECRETS, https.NAMESPACE, name))
    except StatusError as error:
        if error.reason != "NotFound":
            raise
        return OrderRecord()


async def save_record(registry: Registry, name: str, record: OrderRecord, now_s: float) -> None:
    """Create or replace a record. Raises `StatusError`."""
    record.written_at_s = now_s
    data = {_KEY: base64.b64encode(msgspec.json.encode(record)).decode()}
    options = WriteOptions(manager=CONTROLLER_FIELD_MANAGER)
    try:
        key = https.NAMESPACE, name
        await registry.update(SECRETS, key, lambda old: {**old, "data": data}, options)
    except StatusError as error:
        if error.reason != "NotFound":
            raise
        labels = {RECORD_LABEL: record.namespace}
        metadata = {"name": name, "namespace": https.NAMESPACE, "labels": labels}
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data}
        await registry.create(SECRETS, secret, options)
