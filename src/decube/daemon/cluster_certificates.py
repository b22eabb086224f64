"""The certificates between the machines of a cluster, which follow from `cluster.secret`.

Each machine derives the same CA from the secret, and its manager issues the machine's certificates,
so no file has to be distributed:

    cluster/certificates/ca.{crt,key}
    cluster/certificates/{server,peer,client}.{crt,key}
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from decube.config.clusters import secures_members
from decube.keyring.sources import configured_secrets
from decube.parts.etcd_clusters.certificates import derive_authority
from decube.parts.etcd_clusters.member_tls import MemberTls, tls_next_to
from decube.parts.etcd_clusters.options import AuthorityOptions

if TYPE_CHECKING:
    from pathlib import Path

    from decube.config.settings import Settings
    from decube.daemon.own_machine import OwnMachine

DIRECTORY: Final = "cluster/certificates"
_LOCAL: Final = ("localhost", "127.0.0.1")


class ClusterTls(NamedTuple):
    """The CA of a cluster, and the certificates of this machine."""

    authority: AuthorityOptions
    files: MemberTls


def derive_certificates(
    settings: Settings, own: OwnMachine, data_directory: Path
) -> ClusterTls | None:
    """Write the CA of the cluster's secret. None if all servers are on one machine.

    Blocks for the disk. Raises `Invalid` if the files cannot be written.
    """
    if not secures_members(settings):
        return None
    ca = derive_authority(data_directory / DIRECTORY, configured_secrets(settings.cluster))
    node = settings.node
    advertised = node.advertise_host or node.advertise_address.rpartition(":")[0].strip("[]")
    hosts = (own.peer.host, advertised or node.listen_address.host, *_LOCAL)
    return ClusterTls(
        AuthorityOptions(
            certificate=ca.certificate,
            key=ca.key,
            hosts=tuple(dict.fromkeys(host for host in hosts if host)),
        ),
        tls_next_to(ca.certificate),
    )
