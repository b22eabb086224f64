"""Section `cluster`: the cluster secret, and the etcd cluster that DeCube runs itself."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Meta

from decube.config import parsers
from decube.config.sections.base import Section, path_setting, secret_setting, string_setting
from decube.kit.durations import Duration, parse_duration


class ClusterSettings(Section, frozen=True, kw_only=True):
    """The cluster secret, and the backend `cluster`. See `decube manual cluster-secret`."""

    own_address: Annotated[
        str,
        string_setting(
            "This server's entry in `node.peer_addresses`. Empty: the one whose host is this "
            "machine. Several servers on one machine need it.",
            parsers.read_destination,
        ),
    ] = ""
    secret: Annotated[
        str,
        secret_setting(
            "The cluster secret, the same on all servers of a store. It encrypts the store's keys. "
            "With the backend `cluster` it also protects the traffic between the machines, and "
            "several machines need it. Empty: the one in `cluster.secret_file`."
        ),
    ] = ""
    secret_file: Annotated[
        str,
        path_setting(
            "File with the cluster secret on its first line, and accepted earlier ones below it. "
            "Empty: `cluster-secret.key` in `node.data_dir`, which a new store creates."
        ),
    ] = ""
    previous_secret: Annotated[
        str,
        secret_setting(
            "The previous secret, accepted while `cluster.secret` changes on all machines."
        ),
    ] = ""
    allow_short_secret: Annotated[
        bool,
        Meta(description="Whether the current secret may have fewer than 16 characters."),
    ] = False
    lost_secret: Annotated[
        tuple[str, ...],
        string_setting(
            "Ids of secrets and keys that are permanently lost, as a failed start names them. The "
            "server deletes the values that they encrypt, and logs each one.",
            parsers.read_secret_id,
        ),
    ] = ()
    restore: Annotated[
        Literal["auto", "ask", "never"],
        Meta(
            description="What happens if no machine has data but there is a backup. `ask`: wait "
            "for `decube cluster restore`. `auto`: restore it. `never`: start without data."
        ),
    ] = "ask"
    replace_after: Annotated[
        Duration,
        Meta(description="Time for which a machine must be dead before a spare one replaces it."),
    ] = parse_duration("5m")
    etcd_binary: Annotated[
        str, path_setting("Path of the program etcd, 3.4 to 3.7. Empty: the one on PATH.")
    ] = ""
    etcd_binaries: Annotated[
        str,
        path_setting(
            "Directory or pattern with more versions of etcd, such as `/opt/etcd-*/etcd`, for "
            "`decube cluster upgrade`."
        ),
    ] = ""
