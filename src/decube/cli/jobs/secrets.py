"""`decube jobs secrets`: sets and lists the secrets of jobs."""

import sys
from pathlib import Path
from typing import Annotated, Any, Final
from urllib.parse import quote

from cyclopts import App, Parameter

from decube.cli.jobs.client import job_client
from decube.cli.jobs.namespaces import (
    JobServer,
)
from decube.cli.jobs.output import JOB
from decube.cli.options import Output, Server
from decube.cli.terminal.errors import report
from decube.cli.terminal.inputs import prompt_hidden, read_input
from decube.cli.terminal.output import print_line, print_object
from decube.cli.terminal.table import print_table
from decube.client.routes import JOB_SECRETS
from decube.kit.errors import Invalid, NotFound, system_reason
from decube.kit.text import BYTE_ORDER_MARK, decode, encoding_of

_ROTATION_S_MAX: Final = 3600.0
ValueFile = Annotated[
    Path | None,
    Parameter(
        name=["--file", "-f"],
        allow_leading_hyphen=True,
        help="File with the value; UTF-16 is converted.",
    ),
]
ExactValue = Annotated[
    bool, Parameter(negative=(), help="Keep the line break of a single line, too.")
]

app = App(name="secrets", help="Set and list the secrets of jobs.", version_flags=[])


@app.command(name="set")
def set_secret(
    job: str,
    name: str,
    /,
    *,
    file: ValueFile = None,
    exact: ExactValue = False,
    server: JobServer = JobServer(),
    output: Output = "table",
) -> None:
    """Set a secret that a job declares. Runs get it as a variable or a file.

    The value is asked for without showing it, or read from --file or standard
    input (also --file -). It is stored unchanged, except that a single line loses
    its line break unless --exact is given. Nothing can show it again.

    For example:

        decube jobs secrets set deploy API_KEY
        decube jobs secrets set deploy API_KEY < key.txt
        decube jobs secrets set deploy SSH_KEY --file ~/.ssh/deploy
    """
    job = JOB.parse(job, server)
    client, path = job_client(server), _secret_url_path(job, name)
    value = read_secret_value(file, name, is_exact=exact)
    client.call("PUT", path, body={"value": value})
    if output in ("json", "yaml"):
        print_object({"job": job, "name": name}, output)
    else:
        print_line(f"secret/{name}" + (" set" if output == "table" else ""))


@app.command(name="list")
def list_secrets(job: str, /, *, server: JobServer = JobServer(), output: Output = "table") -> None:
    """List the secrets that a job declares, and whether they are set.

    For example:

        decube jobs secrets list deploy
    """
    listing = job_client(server).call("GET", JOB.path(JOB.parse(job, server), "secrets"))
    if output in ("json", "yaml"):
        print_object(listing, output)
    elif output == "name":
        for secret in listing["secrets"]:
            print_line(f"secret/{secret['name']}")
    else:
        _print_secret_table(listing["secrets"])


def _print_secret_table(secrets: list[dict[str, Any]]) -> None:
    columns = {
        "NAME": [secret["name"] for secret in secrets],
        "SET": ["yes" if secret["is_set"] else "no" for secret in secrets],
        "SOURCE": [secret.get("source", "-").removeprefix("the ") for secret in secrets],
        "DESCRIPTION": [secret["description"] or "-" for secret in secrets],
    }
    if not any("source" in secret for secret in secrets):
        del columns["SOURCE"]
    print_table(tuple(columns), list(zip(*columns.values(), strict=True)))
    for secret in secrets:
        if problem := secret.get("problem"):
            report(f"warning: {problem}")


@app.command
def remove(
    job: str, name: str, /, *, server: JobServer = JobServer(), output: Output = "table"
) -> None:
    """Remove the value of a secret. Exit code 3 if it was not set.

    For example:

        decube jobs secrets remove deploy API_KEY
    """
    job = JOB.parse(job, server)
    if not job_client(server).call("DELETE", _secret_url_path(job, name))["deleted"]:
        raise NotFound(f"the secret {name} of job {job} is not set")
    if output in ("json", "yaml"):
        print_object({"job": job, "name": name}, output)
    else:
        print_line(f"secret/{name}" + (" removed" if output == "table" else ""))


@app.command
def rotate(*, server: Server = Server(), output: Output = "table") -> None:
    """Encrypt everything again, with the first key in the server's key file.

    This includes the secret parameters of schedules and runs. It can be repeated.
    `decube manual job-secrets` describes how to replace the key.

    For example:

        decube jobs secrets rotate
    """
    result = job_client(server, _ROTATION_S_MAX).call("POST", f"{JOB_SECRETS}/encrypt-again")
    if output in ("json", "yaml"):
        print_object(result, output)
    else:
        print_line(f"{result['count']} encrypted again")


def _secret_url_path(job: str, name: str) -> str:
    return JOB.path(job, f"secrets/{quote(name, safe='')}")


def read_secret_value(file: Path | None, name: str, *, is_exact: bool) -> str:
    """Read a secret from a prompt, stdin or a file. Errors never contain its value."""
    file = None if str(file) == "-" else file
    if file is None and sys.stdin is not None and sys.stdin.isatty():
        return prompt_hidden(f"Value of {name}: ")
    try:
        content = read_input() if file is None else file.read_bytes()
    except OSError as error:
        raise Invalid(f"cannot read {file}: {system_reason(error)}", field="file") from error
    return secret_value_of(content, is_file=file is not None, is_exact=is_exact)


def secret_value_of(content: bytes, *, is_file: bool, is_exact: bool = False) -> str:
    """Return the secret in the bytes of a file or of standard input. Raises `Invalid`."""
    # No variable can hold the zero bytes of UTF-16, which PowerShell writes. UTF-8 stays as it is.
    is_wide = encoding_of(content) in ("utf-16", "utf-32")
    try:
        text = decode(content) if is_wide else content.decode()
    except ValueError:
        hint = "encode a binary file with `base64`, and decode it in the job"
        raise Invalid("the value is not UTF-8 text", field="value", hint=hint) from None
    line = text.removeprefix(BYTE_ORDER_MARK).removesuffix("\n").removesuffix("\r")
    if not is_exact and line.strip() not in ("", line) and "\n" not in line.strip():
        report(
            "warning: the value is stored with the spaces or empty lines around it",
            "remove them and set it again, unless they belong to it",
        )
    if is_exact or "\n" in line:
        return text
    if is_file and line and line != text and not is_wide:
        report(
            "warning: the value is stored without the file's line break or byte-order mark",
            "--exact keeps them; `< FILE` drops them without this warning",
        )
    return line
