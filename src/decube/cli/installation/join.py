"""`decube join`: makes this machine a server, node or executor of an existing cluster."""

from pathlib import Path
from typing import Annotated, Final, Literal

from cyclopts import App, Parameter

from decube.cli.installation.options import (
    Containerd,
    DryRun,
    Host,
    Name,
    PublicIp,
    ReleaseKeys,
    TrustKeys,
)
from decube.cli.options import ObjectOutput
from decube.cli.terminal.inputs import read_input
from decube.kit.errors import Invalid, system_reason
from decube.kit.presence import path_exists
from decube.kit.text import decode

_RUN: Final = "let your service manager run this as root, and restart it when it exits:\n    "
_WITHOUT_SYSTEMD: Final = {
    "server": "`decube manual three-machines` sets up servers for any service manager",
    "node": _RUN + "decube agent --server {address} --token TOKEN",
    "executor": _RUN + "decube executor start --user nobody --server URL --token-file FILE\n"
    "  `decube access tokens create --executor NAME` on a server creates that token",
}
TokenFile = Annotated[
    Path | None,
    Parameter(help="A file with the token; - is standard input.", allow_leading_hyphen=True),
]
app = App(name="join", version_flags=[])


@app.default
def join(
    address: Annotated[str, Parameter(help="HOST[:PORT] of a server's Kubernetes API.")],
    /,
    *,
    token: Annotated[
        str, Parameter(help="What `decube install` or `decube nodes token create` printed.")
    ] = "",
    token_file: TokenFile = None,
    role: Annotated[
        Literal["server", "node", "executor"],
        Parameter(name="--as", help="A node runs pods, an executor jobs. A server is both, too."),
    ] = "node",
    replace: Annotated[
        str, Parameter(help="The dead server whose place this one takes; it is locked out.")
    ] = "",
    name: Name = "",
    host: Host = "",
    public_ip: PublicIp = "",
    containerd: Containerd = None,
    release_keys: ReleaseKeys = (),
    trust_keys: TrustKeys = (),
    dry_run: DryRun = False,
    output: ObjectOutput = "table",
) -> None:
    """Add this machine to a cluster, as services of systemd.

    The token identifies the cluster, so no file needs to be copied. With three
    servers, any one may fail. Repeat the command to complete an interrupted join,
    or to add a role. Without a token, a node or executor follows its server to a
    new address. It needs root.
    A machine without release keys gets those of the server.

    For example:

        decube join 10.0.0.1 --token TOKEN
        decube join 10.0.0.1 --token TOKEN --as server
        decube join 10.0.0.1 --token TOKEN --as server --replace m2
        decube join 10.0.0.1 --token-file - --as executor < token.txt
    """
    from decube.cli.installation.execution import changing_machine, execute_plan, report_wait
    from decube.installation.credentials import Invitation
    from decube.installation.identity import Identity
    from decube.installation.layout import Layout
    from decube.installation.plan import plan_following, plan_join
    from decube.installation.release_keys import read_key_options
    from decube.installation.updater.setup import read_trust_options

    if replace and role != "server":
        hint = f"for a node or executor, run `decube nodes retire {replace}` and then join"
        raise Invalid("--replace needs --as server", field="replace", hint=hint)
    identity = Identity(
        name=name,
        host=host,
        public_ip=public_ip,
        containerd=containerd,
        release_keys=read_key_options(release_keys),
        trusted_keys=read_trust_options(trust_keys),
    )
    has_only_address = not (token or token_file) and role == "node" and identity == Identity()
    follows = has_only_address and path_exists(Layout().record)
    token = "" if follows else _read_token(token, token_file)
    with changing_machine("join", _WITHOUT_SYSTEMD[role].format(address=address)) as layout:
        if follows:
            plan = plan_following(layout, address)
        else:
            invitation = Invitation(address, token, replaces=replace)
            plan = plan_join(layout, role, identity, invitation, report_wait)
        execute_plan(layout, plan, output, dry_run=dry_run)


def _read_token(token: str, file: Path | None) -> str:
    from decube.client.join import INVITATION_HINT, pinned_fingerprint
    from decube.client.tokens import validate_token

    if bool(token) == bool(file):
        raise Invalid("give either --token or --token-file", field="token", hint=INVITATION_HINT)
    if file:
        try:
            token = decode(read_input() if str(file) == "-" else file.read_bytes())
        except OSError as error:
            raise Invalid(f"cannot read {file}: {system_reason(error)}", field="token") from error
        except ValueError as error:
            raise Invalid(f"cannot read {file}: {error}", field="token") from error
    token = validate_token(token, "--token-file" if file else "--token")
    pinned_fingerprint(token)
    return token
