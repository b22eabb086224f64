"""`decube cluster`: real etcd clusters that heal themselves."""

import json
from pathlib import Path
from typing import Annotated

from cyclopts import App, Parameter

from decube.cli.cluster.certs import app as certs
from decube.cli.cluster.change import pause, remove, replace, resize, resume, switchover, upgrade
from decube.cli.cluster.snapshots import app as snapshot
from decube.cli.cluster.snapshots import restore
from decube.cli.cluster.start import RunOptions, run_cluster_manager
from decube.cli.cluster.status import history, members, status
from decube.cli.terminal.output import print_line
from decube.kit.errors import Invalid, system_reason
from decube.kit.version import product_version


def run(
    *,
    config: Annotated[
        str, Parameter(name=("--config", "-c"), help="The file of the cluster; - is stdin.")
    ] = "",
    verbose: Annotated[
        bool, Parameter(name=("--verbose", "-v"), help="Log also details.", negative=())
    ] = False,
) -> int:
    """Run this machine's member of an etcd cluster.

    Run it on each machine with the same file. Without a file, this machine is a cluster alone.

    For example:

        decube cluster run -c cluster.yaml
    """
    return run_cluster_manager(RunOptions(config, verbose))


def version() -> None:
    """Print the versions of DeCube and of etcd as a line of JSON.

    For example:

        decube cluster version
    """
    import asyncio

    from decube.etcd_clusters.process.binary import find_binary
    from decube.kit.errors import DecubeError

    try:
        etcd = str(asyncio.run(find_binary(None)).version)
    except DecubeError:
        etcd = ""
    print_line(json.dumps({"etcd": {"Version": etcd}, "decube": {"Version": product_version()}}))


def completion(file: Path | None = None, /) -> None:
    """Print the completion script for bash, or write it to a file.

    `decube completion` has the scripts of other shells.

    For example:

        decube cluster completion /etc/bash_completion.d/decube
    """
    from decube.cli.completion import completion_script

    script = completion_script("bash")
    if file is None:
        print_line(script)
        return
    try:
        file.write_text(script, encoding="utf-8")
    except OSError as error:
        raise Invalid(f"cannot write {file}: {system_reason(error)}", field="file") from error


app = App(
    name="cluster",
    help="""Run and repair the etcd cluster that holds the data of several servers.

For the machines that run pods, use `decube nodes`. `decube status` shows all
parts of a server.
""",
    version_flags=[],
)
# In the order of the help.
app.command(run)
app.command(status)
app.command(members)
app.command(history)
app.command(snapshot)
app.command(restore)
app.command(switchover)
app.command(replace)
app.command(remove)
app.command(resize)
app.command(upgrade)
app.command(pause)
app.command(resume)
app.command(certs)
app.command(version)
app.command(completion)
