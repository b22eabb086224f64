"""What a manager and the process that issues certificates write to each other."""

from __future__ import annotations

import msgspec


class IssueRequest(msgspec.Struct, frozen=True, kw_only=True):
    """The input of the issuer process: the CA's files, and the hosts to issue certificates for."""

    certificate: str
    key: str
    hosts: tuple[str, ...]


class IssueResponse(msgspec.Struct, frozen=True, kw_only=True):
    """The output of the issuer process: the names of the renewed files, or an error message."""

    renewed: tuple[str, ...] = ()
    problem: str = ""
