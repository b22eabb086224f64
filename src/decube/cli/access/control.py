"""`decube access init`, `status`, `off` and `recover`: turns access control on and off."""

import os
import shlex
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Annotated, Any, Final

from cyclopts import Parameter

from decube.cli.access.policies import Kind, list_rbac_objects
from decube.cli.options import TIMEOUT_DEFAULT, ConfigFile, Output, Server
from decube.cli.resources import read_all_pages
from decube.cli.terminal.confirmation import Yes, confirm
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import OutputFormat, print_line, print_object
from decube.cli.terminal.table import print_table
from decube.client import tokens
from decube.client.local_token import with_local_token
from decube.client.rest import RestClient
from decube.client.routes import ACCESS, EXECUTORS, TOKENS, USER
from decube.kit.errors import Conflict, Denied, Unauthenticated, Unavailable, Unimplemented
from decube.kit.net.unix_sockets import OWNER_SOCKET
from decube.kit.text import join_abbreviated

ADMINISTRATORS: Final = "system:masters"
DEV_TOKEN_NOTE: Final = "the executor of `decube dev`"  # noqa: S105 - no secret
User = Annotated[str, Parameter(help="The name of the administrator.")]
_NAMED_MAX: Final = 10
# Every user may ask these groups about its own permissions, and use signed tokens.
_REVIEW_GROUPS: Final = {"authentication.k8s.io", "authorization.k8s.io"}
_COMMON_RESOURCES: Final = {"problems", "signedtokens", "signedtokens/verify"}


def init(
    *, user: User = "admin", yes: Yes = False, server: Server = Server(), output: Output = "table"
) -> None:
    """Turn access control on, and become the first administrator.

    The server then rejects everybody without a token or certificate, on REST and
    gRPC, and writes an audit log. First a token for you is created and checked, so
    that you are not locked out. It is kept as by `decube login`, and printed once.
    `decube access off` goes back.

    For example:

        decube access init --user ada
    """
    client = server.client()
    state = client.call("GET", ACCESS)
    if state["is_on"]:
        raise Conflict(
            f"access control of {client.address} is on already",
            hint="`decube login` uses a token; `decube access recover` creates one on the server's "
            "machine",
        )
    client.use_local_token()  # so the first token has a known creator
    _warn_about_existing_access(client)
    _warn_about_connected_executors(client)
    confirm(f"reject all clients of {client.address} without a token or certificate", yes=yes)
    created = client.call("POST", f"{ACCESS}/init", body={"user": user})
    client.token = created["token"]
    # From here on the token is safe, whatever happens next.
    file = tokens.save_token(client.address, client.token)
    client.call("PUT", ACCESS, body={"is_on": True})
    client.call("GET", USER)
    if output in ("json", "yaml"):
        result = {"is_on": True, "user": user, "token": client.token, "file": str(file)}
        print_object(result, output)
    else:
        print_line(client.token)
    if output == "table":
        _print_next_steps(client.address, file)
        _warn_about_expiry(created["info"], user)
    if created["warning"]:
        report(created["warning"])


def _print_next_steps(address: str, file: Path) -> None:
    report(
        f"access control of {address} is on. The token above is yours: keep a copy in a safe place",
        f"""This computer uses it from {file}.

  Give a colleague access:  decube access tokens create bob
                            decube access grant edit --user bob
  Go back:                  decube access off
  If all tokens are lost:   decube access recover, on the server's machine
  What it protects:         `decube manual access`, also about the etcd port""",
    )


def _warn_about_expiry(token: dict[str, Any], user: str) -> None:
    """Say when an administrator's token ends, since there may be nobody else to renew it."""
    if expires_at := token["expires_at"]:
        report(
            f"the token expires at {expires_at}, also for executors that use your login",
            f"`decube access tokens create {shlex.quote(user)} --group {ADMINISTRATORS}` makes the "
            "next one; with `--expires 0` it never expires",
        )


def status(*, server: Server = Server(), output: Output = "table") -> None:
    """Show whether access control is on. This needs no token.

    For example:

        decube access status
        decube access status -o json
    """
    _print_access_state(server.client().call("GET", ACCESS), output)


def off(*, yes: Yes = False, server: Server = Server(), output: Output = "table") -> None:
    """Turn access control off: everybody who reaches the server may do everything.

    With Kubernetes objects or jobs, these and the tokens, roles and snapshots stay
    closed to anonymous clients. Tokens and roles stay for the next `access init`. It
    asks first on a terminal, and needs --yes elsewhere.

    For example:

        decube access off --yes
        decube access off --address unix:/var/lib/decube/rest.sock
    """
    client = server.client()
    confirm(f"let everybody who reaches {client.address} do everything", yes=yes)
    _print_access_state(client.call("PUT", ACCESS, body={"is_on": False}), output)


def recover(
    *,
    user: User = "admin",
    data_dir: Annotated[Path | None, Parameter(help="Data directory of the server.")] = None,
    config: ConfigFile = None,
    output: Output = "table",
) -> None:
    """Create a new administrator's token, on the machine of the server.

    Run it as the owner of the data directory, or as root. The server must run. It
    is found from the same settings as by `decube up`, and needs no other token.

    For example:

        sudo -u decube decube access recover
        decube access recover --data-dir /var/lib/decube --user ada
    """
    from decube.cli.server.start import load_settings
    from decube.config.data_path import choose_path

    settings = load_settings(config, data_dir)
    directory = choose_path(settings.node.data_dir, os.environ)
    client = RestClient(f"unix:{directory / OWNER_SOCKET}", TIMEOUT_DEFAULT.seconds)
    body = {"name": user, "groups": [ADMINISTRATORS], "note": "recovered"}
    try:
        created = client.call("POST", TOKENS, body=body)
    except Unavailable as error:
        if isinstance(error.__cause__, FileNotFoundError):
            hint = "--data-dir selects another data directory"
            raise Unavailable(f"no server runs on {directory}", hint=hint) from error
        raise
    print_token(created, output)
    report(
        "this token is for an administrator",
        "`decube login` uses it. Lost tokens stay valid until `decube access tokens revoke`",
    )
    _warn_about_expiry(created["info"], user)


def print_token(created: dict[str, Any], output: OutputFormat) -> None:
    """Print a new token, which cannot be retrieved later."""
    if output in ("json", "yaml"):
        print_object({**created["info"], "token": created["token"]}, output)
    elif output == "name":
        print_line(f"token/{created['info']['id']}")
    else:
        print_line(created["token"])
    if warning := created.get("warning"):
        report(warning)


def _print_access_state(state: dict[str, Any], output: OutputFormat) -> None:
    if output in ("json", "yaml"):
        print_object(state, output)
    elif output == "name":
        print_line("on" if state["is_on"] else "off")
    else:
        rows = [("access control", "on" if state["is_on"] else "off")]
        rows += [("guarded mode", "on")] if state.get("is_guarded") else []
        rows += [("since", state["since"])] if state["since"] else []
        print_table(("FIELD", "VALUE"), [*rows, ("store", state["backend"])])


def _warn_about_existing_access(client: RestClient) -> None:
    """Warn about tokens and bindings that anybody could create while access control was off."""
    from decube.access.users import ANONYMOUS, UNAUTHENTICATED

    users = [token["user"] for token in read_all_pages(client, TOKENS, {}).items]
    if users:
        report(
            f"tokens from before become valid, for {_abbreviate_names(sorted(set(users)))}",
            "`decube access tokens list` shows them, `decube access tokens revoke` ends them",
        )
    grants = list(_describe_grants(client))
    if grants:
        report(
            f"grants from before become valid: {_abbreviate_names(grants)}",
            "`decube access get clusterrolebindings` and `rolebindings` show them, `decube access "
            "delete` ends them",
        )
    anybody = {"user": ANONYMOUS.name, "group": UNAUTHENTICATED}
    rules = client.call("GET", f"{ACCESS}/rules", query=anybody)["rules"]
    open_to_all = sorted(
        {
            resource
            for rule in rules
            if not _REVIEW_GROUPS.issuperset(rule.get("apiGroups", ()))
            for resource in rule.get("resources", ())
            if resource not in _COMMON_RESOURCES
        }
    )
    if open_to_all:
        report(
            f"everybody keeps access to {', '.join(open_to_all)}, also without a token",
            "a role or binding for system:unauthenticated or system:authenticated allows it",
        )


def _warn_about_connected_executors(client: RestClient) -> None:
    """Warn about connected executors. The server cannot tell which of them will find a token."""
    from decube.access.users import EXECUTOR_PREFIX

    existing = read_all_pages(client, TOKENS, {}).items
    of_dev = {token["user"] for token in existing if token["note"] == DEV_TOKEN_NOTE}
    names = [name for name in _executor_names(client) if EXECUTOR_PREFIX + name not in of_dev]
    if names:
        report(
            f"these executors need a token to keep their jobs: {_abbreviate_names(names)}",
            f"those that you started on this computer for {client.address} will use your login. "
            "Start the others again with a token of `decube access tokens create --executor NAME`",
        )


def _executor_names(client: RestClient) -> list[str]:
    """Return the names of the executors, or none if this user may not list them."""
    token = client.token
    try:
        with_local_token(client)
        return [executor["name"] for executor in client.call("GET", EXECUTORS)["executors"]]
    except Denied, Unauthenticated, Unimplemented:
        return []
    finally:
        client.token = token


def _abbreviate_names(names: Sequence[str]) -> str:
    return join_abbreviated(names, _NAMED_MAX, "; ")


def _describe_grants(client: RestClient) -> Iterator[str]:
    """Describe the RBAC bindings that are not built in."""
    from decube.access.authorization.built_in_roles import BUILT_IN_BINDINGS
    from decube.access.authorization.kubernetes_policies import read_kubernetes_policies

    defaults = read_kubernetes_policies()
    built_in = {
        (binding.metadata.namespace, binding.metadata.name): {
            subject.name for subject in binding.subjects or ()
        }
        for bindings in (BUILT_IN_BINDINGS, defaults.cluster_role_bindings, defaults.role_bindings)
        for binding in bindings
    }
    kinds: tuple[Kind, ...] = ("clusterrolebindings", "rolebindings")
    for kind in kinds:
        for binding in list_rbac_objects(client, kind, "*"):
            subjects = {subject["name"] for subject in binding.get("subjects") or ()}
            metadata, role = binding["metadata"], binding["roleRef"]["name"]
            if subjects == built_in.get((metadata.get("namespace", ""), metadata["name"])):
                continue
            where = f" in {metadata['namespace']}" if metadata.get("namespace") else ""
            yield f"{role} to {', '.join(sorted(subjects))}{where}"
