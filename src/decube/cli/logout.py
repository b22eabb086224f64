"""`decube logout`: forgets the user's token for a server."""

from cyclopts import App

from decube.cli.options import Node, Output
from decube.cli.output import print_line, print_object
from decube.client import tokens
from decube.client.rest import RestClient

app = App(name="logout", version_flags=[])


@app.default
def logout(*, node: Node = Node(), output: Output = "table") -> None:
    """Delete the kept token for this server. The token itself stays valid.

    `decube access tokens revoke` ends it.

    For example:

        decube logout
        decube logout --address https://decube.example:8080
    """
    address = RestClient(node.address, node.timeout.seconds, node).address
    existed = tokens.delete_token(address)
    if output in ("json", "yaml"):
        print_object({"address": address, "logged_out": existed}, output)
    else:
        print_line(f"logged out of {address}" if existed else f"there is no token for {address}")
