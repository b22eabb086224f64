"""`decube jobs oidc-token`: lets the command of a job prove its identity to another service."""

from decube.cli.jobs.client import job_client
from decube.cli.options import Output, Server
from decube.cli.terminal.output import print_line, print_object
from decube.client.routes import OIDC_TOKENS


def oidc_token(audience: str, /, *, server: Server = Server(), output: Output = "table") -> None:
    """In a run, print an OIDC token for Vault, a cloud or another service.

    The job needs a service_account. AUDIENCE is the name that the service expects.
    The token lasts five minutes, and names the account, the job, the run, its
    requester and its approvers; -o json shows these claims too. See
    `decube manual runbooks`.

    For example:

        decube jobs oidc-token vault | vault write auth/jwt/login role=deploy jwt=-
        decube jobs oidc-token sts.amazonaws.com > "$AWS_WEB_IDENTITY_TOKEN_FILE"
    """
    created = job_client(server).call("POST", OIDC_TOKENS, body={"audience": audience})
    if output in ("table", "name"):
        print_line(created["token"])
    else:
        print_object(created, output)
