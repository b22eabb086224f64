"""`decube cluster certs`: the certificates of an etcd cluster, with the names that e2d uses."""

from pathlib import Path
from typing import Annotated, Final, Literal

from cyclopts import App, Parameter

from decube.cli.cluster.options import Form
from decube.cli.parsing.values import ALLOW_EMPTY
from decube.cli.server.certs import parse_hosts, print_written_paths

app = App(name="certs", help="Make the certificates of an etcd cluster.", version_flags=[])

Directory = Annotated[
    Path, Parameter(name="--cert-dir", help="The directory of ca.crt and ca.key."), ALLOW_EMPTY
]
_LOOPBACK: Final = ("localhost", "127.0.0.1")


@app.command
def init(*, directory: Directory = Path(), output: Form = "table") -> None:
    """Make a CA for ten years: ca.crt, and ca.key, which signs the others.

    For example:

        decube cluster certs init --cert-dir /etc/decube/certs
    """
    from decube.etcd_clusters.pki.certificates import create_ca
    from decube.kit.clock import SystemClock

    files = create_ca(directory, SystemClock().now())
    print_written_paths([files.certificate, files.key], output)


@app.command(alias="gen")
def generate(
    kind: Literal["all", "server", "peer", "client"] = "all",
    /,
    *,
    directory: Directory = Path(),
    alt_names: Annotated[
        tuple[str, ...],
        Parameter(help="More host names and IP addresses, by commas.", negative=()),
    ] = (),
    output: Form = "table",
) -> None:
    """Make certificates for a year, signed by the CA in the same directory.

    They are valid for this machine and the given names. etcd reads them again
    without a restart. Keys that exist stay: delete them to get new ones.

    For example:

        decube cluster certs generate all --cert-dir /etc/decube/certs
        decube cluster certs gen server --alt-names etcd.example.com,10.0.0.5
    """
    from decube.etcd_clusters.pki.certificates import ROLES, files_of, renew_certificates
    from decube.kit.clock import SystemClock
    from decube.kit.net.local_addresses import default_route_host

    hosts = [*_LOOPBACK, default_route_host(), *parse_hosts(alt_names)]
    roles = ROLES if kind == "all" else (kind,)
    ca = files_of(directory, "ca")
    renew_certificates(ca, hosts, SystemClock().now(), roles, force=True)
    files = [path for role in roles for path in files_of(directory, role)]
    print_written_paths(files, output)
