"""`decube whoami`: the user that a server sees."""

from cyclopts import App

from decube.cli.options import Node, Output
from decube.cli.output import print_line, print_object
from decube.cli.table import print_table
from decube.client.routes import ACCESS, USER

_GUARDED = "you are anonymous: the Kubernetes API, jobs, tokens and snapshots need `decube login`"

app = App(name="whoami", version_flags=[])


@app.default
def whoami(*, node: Node = Node(), output: Output = "table") -> None:
    """Show as which user the server sees you, with your groups.

    For example:

        decube whoami
        decube whoami -o json
    """
    client = node.client()
    user = client.call("GET", USER)
    is_known = user["is_on"] or user["method"] not in ("anonymous", "socket")
    is_guarded = not is_known and client.call("GET", ACCESS).get("is_guarded")
    if is_guarded and (user["method"] == "socket" or client.use_local_token()):
        user, is_known = client.call("GET", USER), True
    if output in ("json", "yaml"):
        print_object(user, output)
    elif output == "name":
        print_line(f"user/{user['user']}")
    elif not is_known:
        print_line(_GUARDED if is_guarded else "access control is off: everybody may do everything")
    else:
        rows = [("user", user["user"]), ("groups", ", ".join(user["groups"]))]
        rows += [("known by", user["method"]), ("credential", user["credential"] or "-")]
        rows += [("expires", user["expires_at"] or "never")]
        print_table(("FIELD", "VALUE"), rows)
