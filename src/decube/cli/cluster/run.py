"""`decube cluster run`: starts the manager of this machine."""

from typing import Annotated

from cyclopts import Parameter

from decube.cli.cluster.start import RunOptions, start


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
    return start(RunOptions(config, verbose))
