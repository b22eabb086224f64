"""The options shared by the commands that call a manager."""

from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Final, Literal

from cyclopts import Parameter

from decube.cli.cluster.client import ManagerClient, find_manager
from decube.cli.options import OUTPUT

_GROUP: Final = "Manager"

Form = Annotated[Literal["table", "json", "yaml"], OUTPUT]
DryRun = Annotated[bool, Parameter(negative=(), help="Only check the change, and print its steps.")]


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class ManagerOptions:
    """The flags that select a manager on this machine: its file or its data directory."""

    config: Annotated[
        str,
        Parameter(
            name=["--config", "-c"],
            help="The file that the manager runs with; by default config.yaml or "
            "/etc/decube/cluster.yaml.",
            group=_GROUP,
        ),
    ] = ""
    data_dir: Annotated[
        Path | None, Parameter(help="Its data directory, instead of the file.", group=_GROUP)
    ] = None

    def connect(self) -> ManagerClient:
        """Return a client. Raises `Unavailable` if no manager runs."""
        return find_manager(self.config, self.data_dir)
