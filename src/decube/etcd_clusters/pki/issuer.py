"""The child process that issues certificates: JSON request as argument, JSON response on stdout.

It is a separate process so that an idle manager does not hold `cryptography` in memory.
"""

from __future__ import annotations

import sys
from pathlib import Path

import msgspec

from decube.etcd_clusters.pki.certificates import CertificateFiles, renew_certificates
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError


class IssueRequest(msgspec.Struct, frozen=True, kw_only=True):
    """The input of the issuer process: the CA's files, and the hosts to issue certificates for."""

    certificate: str
    key: str
    hosts: tuple[str, ...]


class IssueResponse(msgspec.Struct, frozen=True, kw_only=True):
    """The output of the issuer process: the names of the renewed files, or an error message."""

    renewed: tuple[str, ...] = ()
    problem: str = ""


def main() -> None:
    """Renew the requested certificates, and print the response."""
    request = msgspec.json.decode(sys.argv[1], type=IssueRequest)
    ca = CertificateFiles(Path(request.certificate), Path(request.key))
    try:
        renewed = renew_certificates(ca, request.hosts, SystemClock().now())
        response = IssueResponse(renewed=tuple(path.name for path in renewed))
    except DecubeError as error:
        response = IssueResponse(problem=error.message)
    sys.stdout.buffer.write(msgspec.json.encode(response))


if __name__ == "__main__":
    main()
