"""The decision of a signer about a PodCertificateRequest."""

from __future__ import annotations

from base64 import b64decode
from datetime import timedelta
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ed25519
from cryptography.hazmat.primitives.serialization import Encoding

from decube.kit.clock import SystemClock
from decube.model.timestamps import rfc3339


def issued_status(request: dict[str, Any], lifetime_s: int = 3600) -> dict[str, Any]:
    """Return the status that issues a certificate, which is due after half its lifetime."""
    key = x509.load_der_x509_csr(b64decode(request["spec"]["stubPKCS10Request"])).public_key()
    start, lifetime = SystemClock().now().replace(microsecond=0), timedelta(seconds=lifetime_s)
    name = x509.Name.from_rfc4514_string("CN=pod")
    builder = x509.CertificateBuilder(
        name, name, key, 1, start.replace(tzinfo=None), (start + lifetime).replace(tzinfo=None)
    )
    certificate = builder.sign(ed25519.Ed25519PrivateKey.generate(), None)
    return {
        **decided_status("Issued"),
        "certificateChain": certificate.public_bytes(Encoding.PEM).decode(),
        "notBefore": rfc3339(start),
        "beginRefreshAt": rfc3339(start + lifetime / 2),
        "notAfter": rfc3339(start + lifetime),
    }


def decided_status(decision: str) -> dict[str, Any]:
    """Return a status with only the condition `Issued`, `Denied` or `Failed`."""
    now = rfc3339(SystemClock().now())
    condition = {"type": decision, "status": "True", "reason": "Test", "lastTransitionTime": now}
    return {"conditions": [condition]}
