"""`decube access tokens`: creates, lists and revokes tokens."""

import shlex
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Annotated, Any, Final, NamedTuple

from cyclopts import App, Parameter

from decube.cli.access.control import ADMINISTRATORS, print_token
from decube.cli.arguments import parse_ttl_seconds
from decube.cli.executor.grants import ExecutorGrants
from decube.cli.options import Output, Server
from decube.cli.parsing.values import ALLOW_EMPTY
from decube.cli.resources import Object, RestResource, read_all_pages
from decube.cli.terminal.confirmation import Yes, confirm, is_interactive
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import OutputFormat, format_pairs, print_line
from decube.cli.terminal.table import Columns
from decube.client import servers
from decube.client.rest import RestClient
from decube.client.routes import ACCESS, EXECUTOR_LABELS, EXECUTORS, SIGNED_TOKENS, TOKENS
from decube.kit.errors import DecubeError, Denied, Invalid, NotFound, Unimplemented
from decube.model.names import validate_name

app = App(name="tokens", help="Create, list and revoke tokens.", version_flags=[])

_LIST_HINT: Final = "`decube access tokens list` shows ids and users"


def _token_table_row(token: Object) -> tuple[str, ...]:
    return (
        token["id"],
        token["user"],
        ",".join(token["groups"]) or "-",
        token["expires_at"] or "never",
        token["last_used_at"] or "never",
        token["note"] or "-",
    )


TOKEN: Final = RestResource(
    name="token",
    route=TOKENS,
    check_identity=validate_name,
    identity="id",
    form="0123456789ab",
    columns=Columns(
        ("ID", "USER", "GROUPS", "EXPIRES", "LAST USED", "NOTE"), required=2, free_text="NOTE"
    ),
    row=_token_table_row,
    key_prefix="/decube/access/tokens/",
)


@app.command
def create(
    user: str = "",
    /,
    *,
    group: Annotated[
        tuple[str, ...], Parameter(negative=(), help="A group of the user; can be repeated.")
    ] = (),
    executor: Annotated[str, Parameter(help="Instead of a user: the name of an executor.")] = "",
    grants: ExecutorGrants = ExecutorGrants(),
    service: Annotated[str, Parameter(help="Instead of a user: the name of a service.")] = "",
    expires: Annotated[
        str,
        Parameter(
            help="The time until it expires, like 30d, or 0 for never. Default: the server's "
            "access.token_ttl, 90d, for a user, and never for an executor or a service."
        ),
    ] = "",
    note: Annotated[str, Parameter(help="What it is for, such as the machine."), ALLOW_EMPTY] = "",
    signed: Annotated[
        bool, Parameter(negative=(), help="Create a short-lived token instead, for an hour.")
    ] = False,
    audience: Annotated[
        str, Parameter(help="With --signed: the only service that accepts it.")
    ] = "",
    yes: Yes = False,
    server: Server = Server(),
    output: Output = "table",
) -> None:
    """Create a token and print it. It cannot be shown again.

    For another user you need the permission to impersonate that user, which
    administrators have. With --executor, the complete command for the other
    machine is printed. If the server issues its certificates, so is the
    `decube login` command for a user.

    A granted label is reserved: only executors whose token has it get the runs
    that require it. `decube executor labels` lists and releases such labels.

    With --signed, your own credential is exchanged for a token that lasts a day at
    most, and expires with yours. It is not listed, and without a name it is for you.

    For example:

        decube access tokens create ada --expires 90d --note laptop
        decube access tokens create --executor build-1
        decube access tokens create --executor prod-1 --label env=production
        decube access tokens create --executor shared-1 --namespace shop --namespace bank
        decube access tokens create --signed --expires 10m
        decube access tokens create --service web --signed
    """
    named = {"user": user, "executor": executor, "service": service}
    body: dict[str, Any] = {"groups": list(group), **_holder_of(named, is_optional=signed)}
    if labels := grants.labels():
        if signed or not executor:
            option = "--label" if grants.label else "a grant of namespaces"
            raise Invalid(f"{option} needs --executor, and no --signed", field="label")
        body["labels"] = labels
    if expires:
        body["expires_in_seconds"] = parse_ttl_seconds(expires)
    if ADMINISTRATORS in group and is_interactive():
        confirm(f"make {user} an administrator, who is root on all nodes", yes=yes)
    if signed:
        _create_signed_token(server, body, audience, note, output)
        return
    if audience:
        raise Invalid("only a token with --signed has an audience", field="audience")
    _create_stored_token(server, {**body, "note": note}, output)
    if body.get("expires_in_seconds") == 0:
        report(f"warning: with --expires {expires} the token never expires")


def _holder_of(named: dict[str, str], *, is_optional: bool) -> dict[str, str]:
    """Return the kind and the name of the one holder that the arguments give."""
    given = [{"kind": kind, "name": name} for kind, name in named.items() if name]
    if len(given) > 1 or not (given or is_optional):
        raise Invalid("name one user, --executor or --service", field="user")
    return given[0] if given else {}


def _create_stored_token(server: Server, body: dict[str, Any], output: OutputFormat) -> None:
    client = server.client()
    if not client.token:
        client.use_local_token()  # a token without a known creator counts only with access control
    # First, so that no token is created and then lost to an error.
    target = _find_remote_target(client) if output == "table" else None
    claimants = _executors_with_new_labels(client, body["labels"]) if "labels" in body else []
    created = client.call("POST", TOKENS, body=body)
    for name, labels in claimants:
        report(f"warning: executor {name} loses {format_pairs(labels)} until its token grants that")
    if target is None:
        print_token(created, output)
    elif body["kind"] == "executor":
        command = ("decube", "executor", "start", "--server", *target.arguments)
        print_line(shlex.join([*command, "--name", body["name"], "--token", created["token"]]))
        report(
            "all users of a machine can see the arguments of its commands: instead of --token, "
            "set DECUBE_TOKEN or use --token-file",
            target.loopback_warning,
        )
    else:
        print_token(created, output)
        _print_usage_hint(created, target, is_service=body["kind"] == "service")


def _executors_with_new_labels(
    client: RestClient, labels: dict[str, str]
) -> list[tuple[str, dict[str, str]]]:
    """Return the connected executors that claim labels which are about to be reserved."""
    try:
        executors = client.call("GET", EXECUTORS)["executors"]
        reserved = {entry["label"] for entry in client.call("GET", EXECUTOR_LABELS)["labels"]}
    except DecubeError:  # The user may not list them, or the server has no jobs.
        return []
    new = {(key, value) for key, value in labels.items() if f"{key}={value}" not in reserved}
    claims = ((entry["name"], dict(sorted(new & entry["labels"].items()))) for entry in executors)
    return [(name, claimed) for name, claimed in claims if claimed]


class _RemoteTarget(NamedTuple):
    """The addresses by which other machines reach the servers, and the CA if it can be pinned."""

    urls: Sequence[str]
    ca_fingerprint: str

    @property
    def arguments(self) -> tuple[str, ...]:
        """The value of the option for the address, followed by the option for the CA."""
        pin = ("--ca-fingerprint", self.ca_fingerprint) if self.ca_fingerprint else ()
        return (",".join(self.urls), *pin)

    @property
    def loopback_warning(self) -> str | None:
        """A warning if other machines cannot use the addresses."""
        if not servers.is_loopback_url(self.urls[0]):
            return None
        return (
            f"other machines cannot use {self.urls[0]}: write the address by which they reach the "
            "server, or let it listen on all interfaces with api.rest.address"
        )


def _find_remote_target(client: RestClient) -> _RemoteTarget:
    """Prefer the address in use, which may be a public name, to those that servers advertise."""
    details: dict[str, Any] = {}
    with suppress(Unimplemented):
        details = servers.read_connection_details(client)
    advertised = servers.listed_urls(details)
    if not advertised:
        with suppress(Denied):
            address = client.call("GET", "/node/info")["address"]
            advertised = [address if "://" in address else f"http://{address}"]
    used = [] if client.destination.socket is not None else [client.urls[0]]
    if used and not client.is_local and len(advertised) == 1:
        advertised = []
    scheme = used[0].partition(":")[0] if used else "http"
    urls = list(dict.fromkeys((*used, *(url for url in advertised if url.startswith(scheme)))))
    reachable = [url for url in urls if not servers.is_loopback_url(url)]
    ca_pem = details["certificate_authority"] if details.get("signs_rest") else ""
    return _RemoteTarget(reachable or used or urls, servers.ca_fingerprint(ca_pem))


def _print_usage_hint(created: Object, target: _RemoteTarget, *, is_service: bool) -> None:
    user = created["info"]["user"]
    usage = "the program sends it" if is_service else f"{user} uses it with `decube login`"
    groups = created["info"]["groups"]
    if ADMINISTRATORS not in groups:
        grant = shlex.join(["decube", "access", "grant", "view", "--user", user])
        if own_groups := [group for group in groups if not group.startswith("system:")]:
            usage += f", and has the roles of {', '.join(own_groups)}"
        else:
            usage += f", and needs a role: `{grant}`"
    if target.ca_fingerprint and not is_service:
        login = ("decube", "login", "--address", *target.arguments, "--token", created["token"])
        usage += f"\n\n  {shlex.join(login)}\n"
        usage += f"\n  {target.loopback_warning}" if target.loopback_warning else ""
    expires_at = created["info"]["expires_at"]
    expiry = f"; it expires at {expires_at}" if expires_at else ""
    report(f"this is the only time that the token of {user} is shown{expiry}", usage)


def _create_signed_token(
    server: Server, body: dict[str, Any], audience: str, note: str, output: OutputFormat
) -> None:
    if note:
        raise Invalid("a signed token is not stored, so it has no note", field="note")
    if audience:
        body["audience"] = audience
    created = server.client().call("POST", SIGNED_TOKENS, body=body)
    print_token(created, output)
    if output == "table":
        info = created["info"]
        report(f"this token of {info['user']} is valid until {info['expires_at']}")


@app.command(name="list")
def list_tokens(*, server: Server = Server(), output: Output = "table") -> None:
    """List the tokens, without their secrets.

    For example:

        decube access tokens list
        decube access tokens list -o json
    """
    TOKEN.print_listing(read_all_pages(server.client(), TOKENS, {}), output)


@app.command
def revoke(
    *tokens: str,
    user: Annotated[str, Parameter(help="Instead of ids: all tokens of this user.")] = "",
    ignore_not_found: Annotated[
        bool, Parameter(negative=(), help="Succeed also if a token does not exist.")
    ] = False,
    server: Server = Server(),
    output: Output = "table",
) -> None:
    """Revoke tokens, by id or by user. All servers reject them within a second.

    With --user, the client certificates that the user has so far are revoked too.

    For example:

        decube access tokens revoke 0123456789ab
        decube access tokens revoke --user bob
    """
    client = server.client()
    if user and tokens:
        raise Invalid("name tokens or --user, not both", field="user")
    ids = _token_ids_of_user(client, user) if user else TOKEN.parse_all(tokens)
    if user and not ids and not ignore_not_found:
        hint = f"{_LIST_HINT}; --ignore-not-found revokes only the user's certificates"
        raise NotFound(f"{user} has no tokens", hint=hint)
    if user:
        _revoke_certificates(client, user)
    delete = partial(TOKEN.delete, client)
    try:
        TOKEN.delete_each(ids, delete, ignore_not_found=ignore_not_found, output=output)
    except NotFound as error:
        raise NotFound(error.message, hint=_LIST_HINT) from error


def _revoke_certificates(client: RestClient, user: str) -> None:
    try:
        client.call("DELETE", f"{ACCESS}/certificates", query={"user": user})
    except DecubeError as error:  # An earlier server or a full store must still revoke the tokens.
        report(f"warning: client certificates of {user} stay valid: {error.message}")


def _token_ids_of_user(client: RestClient, user: str) -> list[str]:
    """Return the ids of a user's tokens, with this command's own token last."""
    ids = [
        token["id"] for token in read_all_pages(client, TOKENS, {}).items if token["user"] == user
    ]
    return sorted(ids, key=lambda token: token in client.token)
