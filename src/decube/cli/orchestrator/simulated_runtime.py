"""`decube simulate runtime`: a container runtime without containers."""

from pathlib import Path
from typing import Annotated

from cyclopts import Parameter

from decube.cli.output import print_line
from decube.cli.program_log import log_to_stderr


def runtime(
    *,
    socket: Annotated[Path, Parameter(help="The socket at which agents find the runtime.")] = Path(
        "decube-runtime.sock"
    ),
    images: Annotated[
        Path | None, Parameter(help="A file with images; by default every name can be pulled.")
    ] = None,
    faults: Annotated[
        Path | None, Parameter(help="A file with errors and delays, which can change at any time.")
    ] = None,
    cni_dir: Annotated[
        Path | None,
        Parameter(help="The network configuration; by default pods have the machine's network."),
    ] = None,
) -> None:
    """Run a container runtime for tests of node agents, until SIGTERM or Ctrl-C.

    It speaks the Container Runtime Interface, version 1. A container with a
    command is a process that sees the files of this machine, and changes only its
    own copy. Without a command it needs no process, so thousands fit on a machine.
    Containers are not protected from each other. It needs root.

    The file of images says what can be pulled:

        - names: [localhost/web:1]
          root: /srv/web                  # by default the files of this machine
          command: [httpd, -f]
          environment: {PATH: /bin}
          user: "1000"

    The file of faults names calls of the interface:

        RunPodSandbox: {message: no address is left}    # fails
        PullImage: {seconds: 5}                         # is slow
        StartContainer: {code: UNAVAILABLE, times: 2}   # fails twice

    For example:

        decube simulate runtime --socket /run/simulated.sock
        decube agent --containerd /run/simulated.sock
    """
    from decube.containers.simulated.server import SimulatedRuntimeOptions, serve
    from decube.kit.process.signals import run_until_signal

    log_to_stderr()
    options = SimulatedRuntimeOptions(socket=socket, images=images, faults=faults, cni=cni_dir)
    run_until_signal(serve(options, lambda: print_line(f"the runtime is ready at {socket}")))
