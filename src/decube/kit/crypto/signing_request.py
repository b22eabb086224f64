"""Creates a private key and its certificate signing request (CSR).

A process that needs `cryptography` for nothing else leaves that to a child process, because a
library cannot be unloaded. As a program, this module reads a key or nothing, and prints JSON.
"""

from __future__ import annotations

import json
import sys
from typing import NamedTuple

from decube.kit.errors import Unavailable
from decube.kit.process.installed_package import installed_package
from decube.kit.process.interpreter import python_command
from decube.kit.process.subprocesses import run_program


class SigningRequest(NamedTuple):
    """A private key and a CSR for it without a subject, both in PEM."""

    private_key: str
    request: str


async def create_signing_request(private_key: str = "") -> SigningRequest:
    """Return a CSR for an EC key, or for a new one if there is none. Raises `Unavailable`."""
    if "cryptography.x509" in sys.modules:
        return _sign_request(private_key)
    try:
        output = await run_program(*python_command("-m", __name__), text=private_key)
    except Unavailable as error:
        raise Unavailable(installed_package().explain(error.message)) from error
    return SigningRequest(*json.loads(output))


def _sign_request(private_key: str) -> SigningRequest:
    from cryptography import x509  # noqa: PLC0415 - see above
    from cryptography.hazmat.primitives import hashes, serialization  # noqa: PLC0415
    from cryptography.hazmat.primitives.asymmetric import ec  # noqa: PLC0415

    from decube.kit.crypto.ca import key_pem  # noqa: PLC0415
    from decube.kit.crypto.certificates import read_private_key  # noqa: PLC0415

    key = read_private_key(private_key.encode()) if private_key else None
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        key = ec.generate_private_key(ec.SECP256R1())
    builder = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([]))
    request = builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)
    return SigningRequest(key_pem(key).decode(), request.decode())


if __name__ == "__main__":
    json.dump(_sign_request(sys.stdin.read()), sys.stdout)
