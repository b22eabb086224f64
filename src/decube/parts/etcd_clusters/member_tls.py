"""The certificates next to those of a CA, for each purpose. The manager makes missing ones."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from decube.parts.etcd_clusters.certificates import ROLES, files_of
from decube.parts.etcd_clusters.members.tls import ClientTls
from decube.parts.etcd_clusters.process.options import TlsFiles

if TYPE_CHECKING:
    from pathlib import Path


class MemberTls(NamedTuple):
    """The TLS files of etcd's client and peer ports, and of the manager as etcd's client."""

    server: TlsFiles
    peer: TlsFiles
    client: ClientTls


def tls_next_to(ca: Path) -> MemberTls:
    """Return the TLS files in a CA's directory. Both ports require client certificates."""
    server, peer, client = (files_of(ca.parent, role) for role in ROLES)
    return MemberTls(
        TlsFiles(cert_file=server.certificate, key_file=server.key, ca_file=ca, client_auth=True),
        TlsFiles(cert_file=peer.certificate, key_file=peer.key, ca_file=ca, client_auth=True),
        ClientTls(ca, client.certificate, client.key),
    )
