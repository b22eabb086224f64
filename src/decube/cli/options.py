"""Options that several commands share."""

from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Literal

from cyclopts import Parameter

from decube.cli.parsing.values import parsed_by
from decube.cli.terminal.output import OutputFormat
from decube.client.rest import DEFAULT_ADDRESS, RestClient
from decube.client.tls import ClientTls
from decube.kit.durations import Duration, parse_duration
from decube.kit.errors import Invalid

TIMEOUT_DEFAULT = Duration.of_seconds(10)


def parse_timeout_option(text: str) -> Duration:
    """Parse a positive timeout. Raises `ValueError`."""
    timeout = parse_duration(text)
    if timeout.nanoseconds <= 0:
        raise ValueError("it must be more than 0")
    return timeout


OUTPUT = Parameter(name=["--output", "-o"], help="The output format.")
Output = Annotated[OutputFormat, OUTPUT]
ObjectOutput = Annotated[Literal["table", "json", "yaml"], OUTPUT]
Timeout = Annotated[
    Duration,
    parsed_by(parse_timeout_option),
    Parameter(help="The timeout of one request."),
]
Address = Annotated[
    str,
    Parameter(
        env_var="DECUBE_ADDRESS",
        help="URL of the REST API, or several by commas. Without a scheme, it is https if a "
        "certificate is given, else http. unix:DATA_DIR/rest.sock needs no token, but only its "
        "owner can use it. A login or an installed server replaces the default.",
        group="Connection",
    ),
]


Consistency = Annotated[
    Literal["strong", "local"],
    Parameter(
        help="local reads the copy of this server. It works on a standby without a primary, and "
        "can be slightly stale."
    ),
]
Metadata = Annotated[
    tuple[str, ...],
    Parameter(name=["--metadata", "-m"], negative=(), help="KEY=VALUE; can be repeated."),
]


ConfigFile = Annotated[
    Path | None, Parameter(env_var="DECUBE_CONFIG", help="The configuration file.")
]
Assignments = Annotated[
    tuple[str, ...],
    Parameter(name="--set", help="KEY=VALUE for any key; can be repeated.", negative=()),
]
CaFingerprint = Annotated[
    str,
    Parameter(
        help="SHA-256 of the CA, instead of --cacert: the CA is downloaded, verified and kept.",
        group="Connection",
    ),
]


def parse_metadata_options(arguments: tuple[str, ...]) -> dict[str, str]:
    """Parse the values of `--metadata`. Raises `Invalid`."""
    pairs = {}
    for argument in arguments:
        key, equals, value = argument.partition("=")
        if not equals:
            raise Invalid(f'--metadata "{argument}" is not KEY=VALUE', field="metadata")
        pairs[key] = value
    return pairs


@dataclass(frozen=True, kw_only=True)
class Credentials(ClientTls):
    """The TLS files and token of a client, from options or environment variables."""

    cacert: Annotated[
        Path | None,
        Parameter(
            env_var="DECUBE_CACERT",
            help="CA of the server (PEM); by default the CAs of this system.",
            group="Connection",
        ),
    ] = None
    cert: Annotated[
        Path | None,
        Parameter(
            env_var="DECUBE_CERT",
            help="Client certificate (PEM).",
            group="Connection",
        ),
    ] = None
    key_file: Annotated[
        Path | None,
        Parameter(
            name="--key",
            env_var="DECUBE_KEY",
            help="Private key (PEM) of --cert.",
            group="Connection",
        ),
    ] = None
    token_file: Annotated[
        Path | None,
        Parameter(
            help="File with the token; by default DECUBE_TOKEN, or the one of `decube login`.",
            group="Connection",
        ),
    ] = None


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class Server(Credentials):
    """The server to call, the user's credentials, and the timeout."""

    address: Address = DEFAULT_ADDRESS
    timeout: Annotated[Timeout, Parameter(group="Connection")] = TIMEOUT_DEFAULT

    def client(self, timeout_s: float = 0.0) -> RestClient:
        """Return a REST client of the server. `timeout_s` overrides `--timeout`."""
        from decube.cli.server_selection import open_client

        return open_client(self.address, timeout_s or self.timeout.seconds, self, self.token_file)

    def exact_client(self) -> RestClient:
        """Return a client for a question about one server: no other replaces a named one."""
        from decube.cli.server_selection import open_client

        return open_client(self.address, self.timeout.seconds, self, self.token_file, is_exact=True)
