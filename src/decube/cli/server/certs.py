"""`decube certs`: creates a CA and TLS certificates, and inspects existing ones.

Files appear atomically, only their owner can read keys, and only `--force` replaces them.
`cryptography` is imported late, because `decube certs --help` does not need it.
"""

import ipaddress
import re
import socket
import ssl
from collections.abc import Sequence
from datetime import timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, cast

from cyclopts import App, Parameter

from decube.cli.options import ObjectOutput
from decube.cli.parsing.values import ALLOW_EMPTY, parsed_by
from decube.cli.terminal.output import print_line, print_object
from decube.cli.terminal.table import print_table
from decube.client.tls import insecure_tls_context
from decube.kit.crypto.pem import read_pem
from decube.kit.durations import Duration, parse_duration
from decube.kit.errors import AlreadyExists, Denied, Invalid, Unavailable, system_reason
from decube.kit.files import replace_file
from decube.kit.net.addresses import parse_address
from decube.kit.presence import path_exists

if TYPE_CHECKING:
    from datetime import datetime

    from cryptography import x509
    from cryptography.hazmat.primitives.asymmetric.types import CertificateIssuerPrivateKeyTypes

    from decube.kit.crypto.ca import CertificateAuthority, PemKeyPair
    from decube.kit.crypto.certificates import CertificateInfo


app = App(name="certs", help="Create and inspect certificates for TLS.", version_flags=[])
CA_NAME = "ca"
_YEAR = Duration.of_seconds(365 * 86_400)
_TEN_YEARS = Duration.of_seconds(3650 * 86_400)
Directory = Annotated[
    Path, Parameter(name="--dir", help="The directory of NAME.pem and NAME.key."), ALLOW_EMPTY
]
Force = Annotated[bool, Parameter(help="Replace existing files.", negative=())]
_NAME_LENGTH_MAX = 64  # the standard's limit for a common name
_FILE_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]*")
_HOST = re.compile(r"(\*\.)?([A-Za-z0-9_]([A-Za-z0-9_-]*[A-Za-z0-9])?\.?)+")
_DAY_S = 86_400
_TIMEOUT_S = 10.0


def _parse_days(text: str) -> Duration:
    """Parse `365d` or a duration. Raises `ValueError`."""
    argument = text.strip()
    days = argument.removesuffix("d")
    if days != argument and days.isascii() and days.isdigit():
        duration = Duration.of_seconds(int(days) * _DAY_S)
    else:
        duration = parse_duration(argument)
    if duration.nanoseconds <= 0:
        raise ValueError("it must be more than 0")
    return duration


ValidFor = Annotated[
    Duration,
    parsed_by(_parse_days),
    Parameter(
        name="--valid-for",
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
    output: ObjectOutput = "table",
) -> None:
    """Create a CA for ten years: its certificate, and the private key that signs others.

    Keep ca.key secret: with it, anyone can make certificates that your servers trust.

    For example:

        decube certs init
        decube certs init --dir /etc/decube/certs --valid-for 730d
    """
    from decube.kit.clock import SystemClock
    from decube.kit.crypto.ca import Validity, create_root_ca

    _validate_name(name)
    validity = Validity(SystemClock().now(), timedelta(seconds=valid_for.seconds))
    written = _write_key_pair(directory, CA_NAME, create_root_ca(name, validity), force=force)
    print_written_paths(written, output)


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
    output: ObjectOutput = "table",
) -> None:
    """Issue a certificate for a year, signed by the CA in the same directory.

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
    from decube.kit.crypto.ca import issue_certificate as sign

    _validate_name(name, is_file=True)
    if name == CA_NAME:
        raise Invalid(f'"{CA_NAME}" is the CA itself: choose another --name', field="name")
    hosts = parse_hosts(host)
    if not hosts and not client:
        raise Invalid("give --host for a server, --client for a client, or both", field="host")
    if group and not client:
        raise Invalid("a group is for a client: add --client", field="group")
    for group_name in group:
        _validate_name(group_name)
    request = LeafRequest(name, hosts, server=bool(hosts), client=client, groups=group)
    validity = Validity(SystemClock().now(), timedelta(seconds=valid_for.seconds))
    ca = _read_ca(directory / f"{CA_NAME}.pem", directory / f"{CA_NAME}.key")
    written = _write_key_pair(directory, name, sign(ca, request, validity), force=force)
    print_written_paths(written, output)


@app.command
def inspect(place: str, /, *, output: ObjectOutput = "table") -> None:
    """Show the certificates in a file or of a server. Nothing is verified.

    For example:

        decube certs inspect certs/node-1.pem
        decube certs inspect 127.0.0.1:8080 -o json
    """
    from decube.kit.crypto.certificates import certificate_info

    path = Path(place)
    certificates = _read_certificates(path) if path_exists(path) else _fetch_certificates(place)
    _print_certificates([certificate_info(certificate) for certificate in certificates], output)


def _validate_name(name: str, *, is_file: bool = False) -> None:
    """Raise `Invalid` for an invalid common name or, with `is_file`, file name."""
    if not name or len(name) > _NAME_LENGTH_MAX:
        raise Invalid(f"a name has 1 to {_NAME_LENGTH_MAX} characters", field="name")
    if is_file and not _FILE_NAME.fullmatch(name):
        raise Invalid(f'"{name}" cannot name files: use letters, digits and . _ -', field="name")


def parse_hosts(arguments: Sequence[str]) -> list[str]:
    """Parse `--host` values into distinct names and addresses. Raises `Invalid`."""
    hosts = [host.strip() for argument in arguments for host in argument.split(",")]
    for host in hosts:
        if not _is_host_name_or_ip(host):
            raise Invalid(f'"{host}" is neither a host name nor an IP address', field="host")
    return list(dict.fromkeys(hosts))


def _write_key_pair(directory: Path, name: str, issued: PemKeyPair, *, force: bool) -> list[Path]:
    """Write NAME.pem and NAME.key. Raises `AlreadyExists` unless `force`, and `Denied`."""
    certificate, key = directory / f"{name}.pem", directory / f"{name}.key"
    for path in (certificate, key):
        if path_exists(path) and not force:
            raise AlreadyExists(f"{path} exists already", hint="--force replaces it")
    try:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        replace_file(key, issued.private_key)
        replace_file(certificate, issued.certificate, mode=0o644)
    except OSError as error:
        raise Denied(f"cannot write {error.filename}: {system_reason(error)}") from error
    return [certificate, key]


def _read_ca(certificate: Path, key: Path) -> CertificateAuthority:
    """Read the certificate and private key of the CA. Raises `Invalid`."""
    from decube.kit.crypto.ca import CertificateAuthority
    from decube.kit.crypto.certificates import certificate_info, key_matches, read_private_key

    if not path_exists(certificate):
        raise Invalid(
            f"there is no CA: {certificate} does not exist",
            field="dir",
            hint="`decube certs init` makes one; --dir selects its directory",
        )
    first = _read_certificates(certificate)[0]
    try:
        signing = read_private_key(_read_pem(key))
    except ValueError as error:
        raise Invalid(f"{key}: {error}", field="dir") from error
    if not certificate_info(first).is_ca:
        raise Invalid(f"{certificate} is not the certificate of a CA", field="dir")
    if not key_matches(first, signing):
        raise Invalid(f"{key} is not the key of {certificate}", field="dir")
    return CertificateAuthority(first, cast("CertificateIssuerPrivateKeyTypes", signing))


def _read_certificates(path: Path) -> list[x509.Certificate]:
    """Read the certificates of a file. Raises `Invalid`."""
    from decube.kit.crypto.certificates import read_certificates

    try:
        return read_certificates(_read_pem(path))
    except ValueError as error:
        raise Invalid(f"{path}: {error}", field="file") from error


def _read_pem(path: Path) -> bytes:
    try:
        return read_pem(path)
    except OSError as error:
        raise Invalid(f"cannot read {path}: {system_reason(error)}", field="file") from error


def _is_host_name_or_ip(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return _HOST.fullmatch(host) is not None
    return True


def print_written_paths(paths: Sequence[Path], output: ObjectOutput) -> None:
    """Print the paths of written files."""
    if output != "table":
        print_object({"written": [str(path) for path in paths]}, output)
        return
    for path in paths:
        print_line(f"{path} written")


def _print_certificates(certificates: Sequence[CertificateInfo], output: ObjectOutput) -> None:
    from decube.kit.clock import SystemClock

    now = SystemClock().now()
    described = [_describe_certificate(info, now) for info in certificates]
    if output != "table":
        print_object(described, output)
        return
    for index, fields in enumerate(described):
        if index:
            print_line("")
        print_table(
            ("FIELD", "VALUE"), [(field, _format_value(value)) for field, value in fields.items()]
        )


def _describe_certificate(info: CertificateInfo, now: datetime) -> dict[str, Any]:
    from decube.model.timestamps import rfc3339

    return {
        "subject": info.subject,
        "names": list(info.names),
        "issuer": info.issuer,
        "not_before": rfc3339(info.not_before),
        "not_after": rfc3339(info.not_after),
        "days_left": info.time_left(now).days,
        "is_ca": info.is_ca,
        "key_usage": list(info.usages),
        "purposes": list(info.purposes),
        "key": info.key,
        "serial": info.serial,
        "sha256": info.fingerprint,
    }


def _format_value(value: object) -> str:
    if isinstance(value, list):
        return ", ".join(value) or "-"
    if isinstance(value, bool):
        return "yes" if value else "no"
    return str(value)


def _fetch_certificates(target: str) -> list[x509.Certificate]:
    """Return the unverified certificate of the server at `HOST:PORT`."""
    from cryptography import x509

    try:
        address = parse_address(target.removeprefix("https://").rstrip("/"))
    except ValueError as error:
        raise Invalid(f'"{target}" is neither a file nor HOST:PORT', field="place") from error
    context = insecure_tls_context()  # The certificate is only shown.
    try:
        with (
            socket.create_connection((address.host, address.port), _TIMEOUT_S) as plain,
            context.wrap_socket(plain, server_hostname=address.host) as connection,
        ):
            leaf = connection.getpeercert(binary_form=True)
    except ssl.SSLError as error:
        reason = (error.reason or str(error)).lower().replace("_", " ")
        raise Unavailable(
            f"{address} has no certificate: {reason}", hint="does it use TLS?"
        ) from error
    except OSError as error:
        reason = system_reason(error)
        hint = "is the server running? give HOST:PORT, or the file of a certificate"
        raise Unavailable(f"cannot reach {address}: {reason}", hint=hint) from error
    return [x509.load_der_x509_certificate(leaf)] if leaf else []
