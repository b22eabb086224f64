"""The commands below `decube cluster` that change its members."""

import getpass
from collections.abc import Mapping
from typing import Any, Literal

from decube.cli.cluster.options import DryRun, Form, ManagerOptions
from decube.cli.terminal.confirmation import Yes, confirm
from decube.cli.terminal.output import print_line, print_object


def send_change_request(
    manager: ManagerOptions,
    path: str,
    body: Mapping[str, object],
    output: Form,
    *,
    dry_run: bool,
) -> dict[str, Any]:
    """Send a change request to the manager, and print the steps that it reports."""
    plan: dict[str, Any] = manager.connect().call("POST", path, {**body, "dry_run": dry_run})
    if output != "table":
        print_object(plan, output)
        return plan
    for step in plan["steps"]:
        print_line(f"{'would: ' if dry_run else ''}{step}")
    return plan


def pause(
    *, dry_run: DryRun = False, manager: ManagerOptions = ManagerOptions(), output: Form = "table"
) -> None:
    """Stop all automatic changes of the members, for example during your own work on them.

    Members that end are still started again, and backups continue.

    For example:

        decube cluster pause
    """
    send_change_request(manager, "/pause", {"by": _local_user_name()}, output, dry_run=dry_run)


def resume(
    *, dry_run: DryRun = False, manager: ManagerOptions = ManagerOptions(), output: Form = "table"
) -> None:
    """Allow automatic changes again.

    For example:

        decube cluster resume
    """
    send_change_request(manager, "/resume", {"by": _local_user_name()}, output, dry_run=dry_run)


def switchover(
    member: str = "",
    /,
    *,
    dry_run: DryRun = False,
    manager: ManagerOptions = ManagerOptions(),
    output: Form = "table",
) -> None:
    """Let another member lead, for example before you restart the leader's machine.

    Without a name it is the one with the newest data.

    For example:

        decube cluster switchover
        decube cluster switchover m2
    """
    send_change_request(manager, "/switchover", {"to": member}, output, dry_run=dry_run)


def replace(
    member: str,
    /,
    *,
    dry_run: DryRun = False,
    yes: Yes = False,
    manager: ManagerOptions = ManagerOptions(),
    output: Form = "table",
) -> None:
    """Remove a member, so that its machine, or a spare one, joins with a fresh copy.

    It fails if the others have no quorum. It asks first on a terminal, and
    needs --yes elsewhere.

    For example:

        decube cluster replace m2 --dry-run
        decube cluster replace m2 --yes
    """
    if not dry_run:
        confirm(f"remove the member {member} and set its data aside", yes=yes)
    send_change_request(manager, "/replace", {"member": member}, output, dry_run=dry_run)


def remove(
    server: str,
    /,
    *,
    dry_run: DryRun = False,
    yes: Yes = False,
    manager: ManagerOptions = ManagerOptions(),
    output: Form = "table",
) -> None:
    """Remove a server that joined with `decube join`, for example a dead one.

    Run it on another server. It fails if the others have no quorum. It asks
    first on a terminal, and needs --yes elsewhere.

    For example:

        decube cluster remove m2 --dry-run
        decube cluster remove m2 --yes
    """
    if not dry_run:
        confirm(f"remove the server {server} from the cluster", yes=yes)
    send_change_request(manager, "/remove", {"member": server}, output, dry_run=dry_run)


def resize(
    size: Literal[1, 3, 5],
    /,
    *,
    dry_run: DryRun = False,
    yes: Yes = False,
    manager: ManagerOptions = ManagerOptions(),
    output: Form = "table",
) -> None:
    """Change the number of members to 1, 3 or 5.

    New members come from empty machines that run with the same file. It asks
    before it makes a cluster smaller, and needs --yes without a terminal. Also
    change requiredClusterSize in the files.

    For example:

        decube cluster resize 3
        decube cluster resize 1 --yes
    """
    if not dry_run and size < manager.connect().call("GET", "/cluster")["size"]:
        confirm(f"remove members until there are {size}", yes=yes)
    send_change_request(manager, "/resize", {"size": size}, output, dry_run=dry_run)


def upgrade(
    version: str,
    /,
    *,
    dry_run: DryRun = False,
    manager: ManagerOptions = ManagerOptions(),
    output: Form = "table",
) -> None:
    """Let all members run another version of etcd, one after the other, the leader last.

    Install it on each machine first. `decube cluster status -w` shows the progress.

    For example:

        decube cluster upgrade 3.7 --dry-run
        decube cluster upgrade 3.7.1
    """
    send_change_request(manager, "/upgrade", {"version": version}, output, dry_run=dry_run)


def _local_user_name() -> str:
    try:
        return getpass.getuser()
    except OSError, KeyError:
        return ""
