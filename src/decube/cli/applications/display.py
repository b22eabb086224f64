"""Shows the progress of a deployment, and at the end the URLs."""

import sys
from typing import TYPE_CHECKING

from decube.applications.addresses import addresses_of, urls_of
from decube.applications.revisions import last_deployed, read_revisions
from decube.cli.terminal.output import print_line, print_object
from decube.cli.terminal.table import escape_controls
from decube.kit.clock import SystemClock
from decube.kit.errors import Conflict

if TYPE_CHECKING:
    from decube.applications.objects import Application

_ADDRESS_TRIES, _ADDRESS_POLL_S = 25, 0.2


def print_progress(text: str) -> None:
    """Print a line that is not the command's result."""
    print(escape_controls(text), file=sys.stderr, flush=True)


class RolloutDisplay:
    """Prints to standard error each change of what the command itself waits for."""

    def __init__(self) -> None:
        self._shown: dict[str, str] = {}

    def progress(self, subject: str, text: str) -> None:
        """Print the state of a service or an object, if it is new."""
        if self._shown.get(subject) != text:
            self._shown[subject] = text
            print_progress(f"{subject}: {text}")


async def print_result(application: Application, number: int, output: str) -> None:
    """Print which revision runs, and where. Raises `Conflict` if a later one has replaced it."""
    for _ in range(_ADDRESS_TRIES):
        stored = await application.read(["Service", "Ingress"])
        pending = [
            reference
            for reference, obj in stored.items()
            if obj["spec"].get("type") == "LoadBalancer" and not addresses_of(obj)
        ]
        if not pending:
            break
        await SystemClock().sleep(_ADDRESS_POLL_S)
    name, namespace, urls = application.name, application.namespace, urls_of(stored.values())
    # The command can have been suspended, or have waited long for a certificate.
    running = last_deployed(await read_revisions(application.api, namespace, name))
    if running is None or running.number > number:
        successor = f"revision {running.number} has replaced it" if running else "it was removed"
        raise Conflict(
            f"revision {number} of {name} was deployed, but {successor} since",
            hint=f"see `decube apps status {name} -n {namespace}`",
        )
    for reference in pending:
        why = f"`decube why {reference} -n {namespace}`"
        print_progress(f"warning: {reference} has no address, as when its port is taken; see {why}")
    if output in ("json", "yaml"):
        result = {"name": name, "namespace": namespace, "revision": number, "urls": urls}
        print_object(result, output)
    elif output == "name":
        print_line(name)
    else:
        where = f" at {', '.join(urls)}" if urls else "; it publishes no port"
        print_line(f"revision {number} of {name} is running{where}")
