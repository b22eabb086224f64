"""`decube certs`: makes a CA and certificates for TLS, and shows existing ones."""

from datetime import timedelta
from pathlib import Path
from typing import Annotated

from cyclopts import App, Parameter

from decube.cli.certs.files import check_name, days_option, hosts_of, read_authority, write_pair
from decube.cli.certs.output import Form, print_certificates, print_written
from decube.kit.durations import Duration
from decube.kit.errors import Invalid

app = App(name="certs", help="Make and show certificates for TLS.", version_flags=[])

CA_NAME = "ca"
_YEAR = Duration.of_seconds(365 * 86_400)
_TEN_YEARS = Duration.of_seconds(3650 * 86_400)

Directory = Annotated[Path, Parameter(name="--dir", help="The directory of NAME.pem and NAME.key.")]
Force = Annotated[bool, Parameter(help="Replace existing files.", negative=())]
ValidFor = Annotated[
    Duration,
    Parameter(
        name="--valid-for",
        converter=days_option,
        n_tokens=1,
        accepts_keys=False,
        help="The time until it expires: 365d, 12h.",
        show_default=False,
    ),
]


@app.command
def init(
    *,
    name: Annotated[str, Parameter(help="The name of the CA.")] = "DeCube CA",
    directory: Directory = Path("certs"),
    valid_for: ValidFor = _TEN_YEARS,
    force: Force = False,
    output: Form = "table",
) -> None:
    """Make a CA for ten years: its certificate, and the private key that signs others.

    Keep ca.key secret: with it, anyone can make certificates that your servers trust.

    For example:

        decube certs init
        decube certs init --dir /etc/decube/certs --valid-for 730d
    """
    from decube.kit.clock import SystemClock
    from decube.kit.crypto.ca import Validity, make_authority

    check_name(name)
    validity = Validity(SystemClock().now(), timedelta(seconds=valid_for.seconds))
    written = write_pair(directory, CA_NAME, make_authority(name, validity), force=force)
    print_written(written, output)


@app.command
def issue(
    *,
    name: Annotated[str, Parameter(help="The subject, and the name of the files.")],
    host: Annotated[
        tuple[str, ...],
        Parameter(help="Host name or IP address of a server; repeated or by commas.", negative=()),
    ] = (),
    client: Annotated[bool, Parameter(help="Make it valid for a client.", negative=())] = False,
    group: Annotated[
        tuple[str, ...],
        Parameter(help="Group of the client, for access control; repeated.", negative=()),
    ] = (),
    directory: Directory = Path("certs"),
    valid_for: ValidFor = _YEAR,
    force: Force = False,
    output: Form = "table",
) -> None:
    """Make a certificate for a year, signed by the CA in the same directory.

    --host makes it valid for a server, --client for a client. Replication peers
    need both. Clients in the group system:masters are administrators.

    For example:

        decube certs issue --name node-1 --host localhost,127.0.0.1
        decube certs issue --name alice --client
        decube certs issue --name admin --client --group system:masters
        decube certs issue --name node-2 --host node-2.example --client --valid-for 90d
    """
    from decube.kit.clock import SystemClock
    from decube.kit.crypto.ca import LeafRequest, Validity
    from decube.kit.crypto.ca import issue as sign

    check_name(name, is_file=True)
    if name == CA_NAME:
        raise Invalid(f'"{CA_NAME}" is the CA itself: choose another --name', field="name")
    hosts = hosts_of(host)
    if not hosts and not client:
        raise Invalid("give --host for a server, --client for a client, or both", field="host")
    if group and not client:
        raise Invalid("a group is for a client: add --client", field="group")
    for each in group:
        check_name(each)
    request = LeafRequest(name, hosts, server=bool(hosts), client=client, groups=group)
    validity = Validity(SystemClock().now(), timedelta(seconds=valid_for.seconds))
    authority = read_authority(directory / f"{CA_NAME}.pem", directory / f"{CA_NAME}.key")
    written = write_pair(directory, name, sign(authority, request, validity), force=force)
    print_written(written, output)


@app.command
def inspect(place: str, /, *, output: Form = "table") -> None:
    """Show the certificates in a file or of a server. Nothing is verified.

    For example:

        decube certs inspect certs/node-1.pem
        decube certs inspect 127.0.0.1:8080 -o json
    """
    from decube.cli.certs.files import read_file
    from decube.cli.certs.server import certificates_of
    from decube.kit.crypto.certificates import facts_of

    path = Path(place)
    found = read_file(path) if path.exists() else certificates_of(place)
    print_certificates([facts_of(certificate) for certificate in found], output)
