"""What the leader remembers about an ACME certificate, so that the next leader continues with it.

A record is a Secret in `kube-system`, out of reach of the Ingress's owner. It has a copy of the
certificate: deleting an application and deploying it again must not use up the CA's rate limits.
"""

from __future__ import annotations

import base64
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from decube.kit.backoff import BackoffPolicy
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
_REJECTED: Final = BackoffPolicy(initial_s=300.0, max_s=6 * 3600.0)
"""The first and the longest pause. Let's Encrypt allows five failed validations an hour."""
_UNAVAILABLE: Final = BackoffPolicy(initial_s=10.0, max_s=1800.0)
_STALE: Final = BackoffPolicy(initial_s=2.0, max_s=60.0)
_STALE_READS_MAX: Final = 7
_ORDER_AGE_S_MAX: Final = 7 * 86_400.0
"""Let's Encrypt's orders last that long. It ends those whose responses we cannot read."""
_RETRY_AFTER_S_MAX: Final = 8 * 86_400.0


class CaFailure(Exception):
    """A request to the CA failed. After a temporary failure, the order can continue.

    One that `may_be_stale` is final only if it persists: a replica can lack what the CA just made.
    """

    def __init__(
        self,
        message: str,
        hint: str,
        *,
        is_temporary: bool = False,
        may_be_stale: bool = False,
        retry_after_s: float = 0,
    ) -> None:
        super().__init__(message)
        self.problem = CertificateProblem("OrderFailed", message[:_MESSAGE_LENGTH_MAX], hint)
        self.is_temporary = is_temporary
        self.may_be_stale = may_be_stale
        self.retry_after_s = min(retry_after_s, _RETRY_AFTER_S_MAX)


class Proof(NamedTuple):
    """The TXT record of a DNS-01 challenge."""

    name: str
    value: str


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
    proofs: list[Proof] = []
    """Those that may exist in DNS."""
    published_at_s: float = 0
    failures: int = 0
    stale_reads: int = 0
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
        if failure.may_be_stale and self.order_url and self.stale_reads < _STALE_READS_MAX:
            self.retry_at_s = now_s + _STALE.ceiling_s(self.stale_reads)
            self.stale_reads += 1
            return
        retries = _UNAVAILABLE if failure.is_temporary else _REJECTED
        self.retry_at_s = now_s + retries.ceiling_s(self.failures)
        self.blocked_until_s = now_s + failure.retry_after_s
        self.failures += 1
        self.problem = failure.problem
        if not failure.is_temporary or now_s - self.ordered_at_s > _ORDER_AGE_S_MAX:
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


def decode_record(secret: Secret) -> OrderRecord | None:
    """Return the record in a Secret, or None if it is damaged."""
    try:
        return msgspec.json.decode(secret_value(secret, _KEY), type=OrderRecord)
    except ValueError:
        return None


def list_records(snapshot: CacheSnapshot, namespace: str) -> list[OrderRecord]:
    """Return the records of a namespace, also those of deleted ones with its name."""
    cached = snapshot.list_undecoded_objects(SECRETS, https.NAMESPACE)
    own = (secret for secret in cached if secret.labels.get(RECORD_LABEL) == namespace)
    return [decode_record(secret.decode()) or OrderRecord() for secret in own]


async def load_record(registry: Registry, name: str) -> OrderRecord | None:
    """Read a record from the store: a stale one would repeat an order. Raises `StatusError`.

    A missing one is empty, and a damaged one is None.
    """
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
