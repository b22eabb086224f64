"""The options that the commands of an installation share."""

from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Literal

from cyclopts import Parameter

from decube.kit.errors import Invalid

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


@Parameter(name="*", group="Restore a lost installation")
@dataclass(frozen=True, kw_only=True)
class RestoreOptions:
    """The snapshot from which an installation starts."""

    restore: Annotated[
        str,
        Parameter(
            help="LOCATION, or LOCATION/ID or LOCATION/NAME: a directory, s3://, gs:// or az://. "
            "Without an id or name, the newest snapshot."
        ),
    ] = ""
    secret_file: Annotated[
        Path | None,
        Parameter(
            help="The file with the cluster secret. Without --restore, a new cluster gets it, "
            "and can read the backups of the old one."
        ),
    ] = None
    credentials_file: Annotated[
        Path | None,
        Parameter(
            allow_leading_hyphen=True,
            help="The bucket's credentials, as for `backups location set`. Default: the "
            "provider's variables, such as AWS_ACCESS_KEY_ID.",
        ),
    ] = None
    identity_file: Annotated[
        Path | None, Parameter(help="The age identity that decrypts the snapshot.")
    ] = None

    def validate(self) -> None:
        """Raise `Invalid` for an option that needs `--restore`."""
        if (self.identity_file or self.credentials_file) and not self.restore:
            option = "--identity-file" if self.identity_file else "--credentials-file"
            raise Invalid(f"{option} goes with --restore", field="restore")
