"""The options that the commands of an installation share."""

from typing import Annotated, Literal

from cyclopts import Parameter

Name = Annotated[
    str, Parameter(help="The name of this machine in the cluster; by default its host name.")
]
Host = Annotated[
    str,
    Parameter(
        help="The IP address or DNS name by which other machines reach this one; by default the "
        "address of its route to them."
    ),
]
PublicIp = Annotated[
    str,
    Parameter(
        help="The address at which clients reach this machine through NAT, or one of each IP "
        "family; `none` removes it."
    ),
]
DryRun = Annotated[bool, Parameter(negative=(), help="Only check, and list the steps.")]
Containerd = Annotated[
    Literal["own", "machine"] | None,
    Parameter(
        help="`own` runs a containerd beside that of Docker, as a release does by default; "
        "`machine` uses the one at /run/containerd/containerd.sock."
    ),
]
TrustKeys = Annotated[
    tuple[str, ...],
    Parameter(
        name="--trust-key",
        help="Let the cluster reboot this machine, and upgrade it to releases that this public "
        "key of minisign has signed; can be repeated. `none` allows only reboots.",
        negative=(),
    ),
]
ReleaseKeys = Annotated[
    tuple[str, ...],
    Parameter(
        name="--release-key",
        help="A public key of minisign, or its file; can be repeated. It is added to "
        "/etc/decube/release-keys, and upgrades then need the signature of one of those.",
        negative=(),
    ),
]
