"""`decube keyring`: shows and replaces the CAs and keys of a cluster."""

from collections.abc import Sequence
from contextlib import suppress
from typing import Annotated, Any, Final, Literal

from cyclopts import App, Parameter

from decube.cli.options import ObjectOutput, Server
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import print_line, print_object
from decube.cli.terminal.progress import sleep_between_polls
from decube.cli.terminal.table import escape_controls, print_table
from decube.client.routes import KEYRING
from decube.kit.errors import Conflict, Invalid, NotFound, Unavailable, Unimplemented

app = App(
    name="keyring", help="Show and replace the CAs and keys of the cluster.", version_flags=[]
)

Key = Literal["etcd-ca", "cluster-secret", "ca", "ingress-ca", "tokens", "secrets", "jobs"]
Kind = Literal["nodes", "executors", "pods", "runs", "users", "values"]
Keys = Annotated[Key, Parameter(help="The CAs and keys, as `decube keyring status` names them.")]
Wait = Annotated[bool, Parameter(help="Wait until the rotations have ended.")]
_KINDS: Final[tuple[Kind, ...]] = ("nodes", "executors", "pods", "runs", "users", "values")
_STALL_S: Final = 120.0
"""Longer than anything takes that ends by itself: a server's restart, or a pod's next token."""
_REQUEST_S_MAX: Final = 60.0
_SHOWN_MAX: Final = 5
_REMEDIES: Final = {
    "nodes": "was down, and needs `decube join` with a new token",
    "executors": "was down, and needs `decube join` with a new token",
    "pods": "needs a restart",
    "runs": "could not use the API afterwards",
    "users": "may need a new login, kubeconfig, token or CA",
    "values": "has kept the old key",
}
_AFTERWARDS: Final = {
    "cluster-secret": "save the new secret: `decube cluster-secret save FILE`",
    "ca": "create new join tokens; see `decube manual key-rotation#after-a-rotation`",
}


@app.command
def status(*, server: Server = Server(), output: ObjectOutput = "table") -> None:
    """Show the CAs and keys, and what each running rotation waits for.

    For example:

        decube keyring status
        decube keyring status -o json
    """
    _print_status(_call(server, "GET", KEYRING), output)


@app.command
def rotate(
    *keys: Keys,
    all_keys: Annotated[
        bool, Parameter(name="--all", negative=(), help="All of them, as after a server's theft.")
    ] = False,
    ignore: Annotated[
        list[Kind] | None,
        Parameter(negative=(), help="Do not wait for this kind of dependents. Repeatable."),
    ] = None,
    wait: Wait = True,
    server: Server = Server(),
    output: ObjectOutput = "table",
) -> None:
    """Replace CAs and keys while the cluster runs.

    The cluster trusts the old and the new one, then uses the new one, and then
    rejects the old one. It waits for nodes, executors, pods and users that still
    need the old one. The rotation continues if this command is interrupted, and
    repeating the command joins it. After two minutes without progress, the command
    names what the cluster waits for, and fails. See `decube manual key-rotation`.

    For example:

        decube keyring rotate secrets
        decube keyring rotate ca tokens
        decube keyring rotate --all --ignore users
    """
    if bool(keys) == all_keys:
        raise Invalid(
            "name the keys to replace, or give --all", hint="`decube keyring status` lists them"
        )
    body = {"keys": keys, "all": all_keys, "ignore": ignore or []}
    _follow(server, _call(server, "POST", f"{KEYRING}/rotate", body), keys, output, wait=wait)


@app.command
def finish(
    *keys: Keys,
    ignore: Annotated[
        list[Kind] | None,
        Parameter(negative=(), help="Leave only this kind of dependents behind. Repeatable."),
    ] = None,
    force: Annotated[bool, Parameter(negative=(), help="Ignore all kinds.")] = False,
    wait: Wait = True,
    server: Server = Server(),
    output: ObjectOutput = "table",
) -> None:
    """Finish rotations that wait, by default all, although something needs the old key.

    Nodes and executors that are left behind must join again, pods must restart,
    and users need a new kubeconfig. The command names them. A machine that answers
    is never left behind. Without --ignore or --force, it only waits.

    For example:

        decube keyring finish ca --ignore users
        decube keyring finish --force
    """
    body = {"keys": keys, "all": not keys, "ignore": _KINDS if force else ignore or []}
    _follow(server, _call(server, "POST", f"{KEYRING}/finish", body), keys, output, wait=wait)


def _call(server: Server, method: str, path: str, body: object = None) -> dict[str, Any]:
    try:
        response: dict[str, Any] = server.client(_REQUEST_S_MAX).call(method, path, body=body)
    except (NotFound, Unimplemented) as error:
        raise Unimplemented(
            "this server cannot replace keys: it has no orchestrator",
            hint="see `decube manual key-rotation#without-the-orchestrator`",
        ) from error
    return response


def _follow(
    server: Server, current: dict[str, Any], names: Sequence[str], output: str, *, wait: bool
) -> None:
    """Report the progress of rotations until they end. Raises `Conflict` if they stall."""
    from decube.kit.clock import SystemClock

    clock, shown = SystemClock(), dict[str, str]()
    followed = [key["name"] for key in _running(current) if key["name"] in names or not names]
    progress_s = clock.monotonic_s()
    while wait and (running := [key for key in _running(current) if key["name"] in followed]):
        for key in running:
            if (line := _describe_progress(key)) != shown.get(key["name"]):
                shown[key["name"]], progress_s = line, clock.monotonic_s()
                report(line)
        if clock.monotonic_s() - progress_s > _STALL_S:
            _print_status(current, output)
            raise Conflict(
                f"the rotation of {', '.join(key['name'] for key in running)} still waits, and "
                "the old one stays valid",
                hint="it continues by itself; `decube keyring finish --ignore KIND` stops waiting, "
                "except for machines that answer",
            )
        sleep_between_polls()
        with suppress(Unavailable):  # Servers restart for `etcd-ca`.
            current = _call(server, "GET", KEYRING)
    _print_status(current, output)
    if wait and followed:
        for name in filter(_AFTERWARDS.__contains__, followed):
            report(_AFTERWARDS[name])
        report("create a snapshot now: older ones have the old keys")


def _running(keyring: dict[str, Any]) -> list[dict[str, Any]]:
    return [key for key in keyring["keys"] if key["phase"] not in ("", "done")]


def _describe_progress(key: dict[str, Any]) -> str:
    names = [f"{item['kind']}/{item['name']}" for item in key["dependents"][:_SHOWN_MAX]]
    if (more := key["dependent_count"] - len(names)) > 0:
        names.append(f"{more} more")
    waits = f", waits for {', '.join(names)}" if names else ""
    return escape_controls(f"{key['name']}: {key['phase']}{waits}")


def _print_status(keyring: dict[str, Any], output: str) -> None:
    if output != "table":
        print_object(keyring, output)
        return
    rows = [
        (key["name"], key["id"][:8], key["phase"] or "-", key["since"] or "-", key["protects"])
        for key in keyring["keys"]
    ]
    print_table(("NAME", "ID", "ROTATION", "SINCE", "PROTECTS"), rows)
    for key in _running(keyring):
        if key["dependents"]:
            print_line(f"\n{key['name']} waits for:")
        for item in key["dependents"]:
            print_line(escape_controls(f"  {item['kind']}/{item['name']}: {item['reason']}"))
        if more := key["dependent_count"] - len(key["dependents"]):
            print_line(f"  and {more} more")
    for key in keyring["keys"]:
        if left_behind := key.get("left_behind"):
            print_line(f"\nthe last rotation of {key['name']} has left behind:")
            for dependent in left_behind:
                remedy = _REMEDIES[dependent.partition("/")[0]]
                print_line(escape_controls(f"  {dependent}: {remedy}"))
