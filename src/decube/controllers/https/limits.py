"""A namespace's share of what all have in common: the CA's rate limits, and room in `kube-system`.

Let's Encrypt allows an account 300 orders in three hours, and a domain 50 certificates a week. A
new set of hosts that always fails makes six orders in three hours, so a week's 20 make 120.
"""

from __future__ import annotations

from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kube.metadata import annotations_of
from decube.model.https import LIMIT_ANNOTATION, CertificateProblem

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.controllers.https.records import OrderRecord
    from decube.kube.api import Namespace

_REASON: Final = "CertificateLimitReached"
_CERTIFICATES: Final = 50
_DIGITS_MAX: Final = 5
_WEEK_S: Final = 7 * 86_400
_RAISE: Final = f"ask an administrator to raise the namespace's {LIMIT_ANNOTATION}"


class Limits(NamedTuple):
    """The limits of one namespace, which all grow with its number of certificates."""

    certificates: int = _CERTIFICATES

    @classmethod
    def of_namespace(cls, namespace: Namespace | None) -> Limits:
        """Read them from the annotation, which those who only work in a namespace cannot set."""
        text = annotations_of(namespace).get(LIMIT_ANNOTATION, "") if namespace else ""
        return cls(int(text)) if text.isdecimal() and len(text) <= _DIGITS_MAX else cls()

    def check_totals(self, certificates: int, hosts: int) -> CertificateProblem | None:
        """Return why a namespace may not have so many certificates and hosts at a time."""
        if certificates > self.certificates:
            cause = f"the namespace may have {self.certificates} certificates"
        elif hosts > self.certificates * 4:
            cause = f"the namespace may have certificates for {self.certificates * 4} hosts"
        else:
            return None
        return CertificateProblem(_REASON, cause, f"remove some, or {_RAISE}")

    def check_first_order(
        self, records: Sequence[OrderRecord], directory: str, now_s: float
    ) -> CertificateProblem | None:
        """Return why a namespace with these records may not order for another set of hosts."""
        weekly = max(self.certificates * 2 // 5, 1)
        starts_s = sorted(
            record.created_at_s for record in records if record.directory == directory
        )
        if len(starts_s) >= weekly and (free_at_s := starts_s[-weekly] + _WEEK_S) > now_s:
            cause = f"the namespace may order {weekly} new certificates a week"
            step = f"wait until {datetime.fromtimestamp(free_at_s, UTC):%Y-%m-%d %H:%M} UTC"
        elif len(records) >= self.certificates * 3:
            cause = f"the namespace has ordered {len(records)} different certificates"
            step = "wait until some were unused for 30 days"
        else:
            return None
        return CertificateProblem(_REASON, cause, f"{step}, or {_RAISE}")
