"""The options of `decube dev`."""

from pathlib import Path
from typing import Annotated

from cyclopts import App, Parameter

from decube.cli.dev.options import DevOptions
from decube.cli.options import ObjectOutput
from decube.cli.parsing.values import ALLOW_EMPTY

app = App(name="dev", version_flags=[])


@app.default
def dev(
    *command: Annotated[
        str, Parameter(help="A command to run with the cluster, after --."), ALLOW_EMPTY
    ],
    demo: Annotated[
        bool, Parameter(negative=(), help="Add the application hello and the job greet.")
    ] = False,
    nodes: Annotated[int, Parameter(help="The number of nodes; several are simulated.")] = 1,
    real: Annotated[
        bool, Parameter(negative=(), help="Run containers, or fail if this machine cannot.")
    ] = False,
    simulated: Annotated[
        bool, Parameter(negative=(), help="Report pods as running, but start no containers.")
    ] = False,
    temporary: Annotated[
        bool,
        Parameter(
            negative=(),
            help="For tests: free ports, a new directory, and simulated nodes unless --real.",
        ),
    ] = False,
    data_dir: Annotated[
        Path | None, Parameter(help="Keep objects, images and volumes in this directory.")
    ] = None,
    assignments: Annotated[
        tuple[str, ...],
        Parameter(name="--set", negative=(), help="KEY=VALUE for the server; can be repeated."),
    ] = (),
    output: ObjectOutput = "table",
) -> int:
    """Start a whole cluster on this machine, to try DeCube or to test with it.

    It has the store, the Kubernetes API, a node, an executor and the web page.
    As root with containerd the node runs containers; otherwise it is simulated.
    Ctrl-C stops and removes everything.

    A command after -- runs with KUBECONFIG and DECUBE_ADDRESS set, and the cluster
    ends with it. Signals are passed on. The exit code is that of the command, or
    128 plus the number of the signal that ended it.

    For example:

        decube dev --demo
        decube dev --simulated --nodes 20
        decube dev --data-dir ./cluster
        decube dev --temporary --nodes 3 -- go test ./...
    """
    options = DevOptions(
        command=command,
        has_demo=demo,
        nodes=nodes,
        is_real=real,
        is_simulated=simulated,
        is_temporary=temporary,
        data_dir=data_dir,
        assignments=assignments,
        output=output,
    )
    from decube.cli.dev.main import run_dev

    return run_dev(options)


@app.command(name="envtest-assets")
def envtest_assets(
    directory: Annotated[Path, Parameter(help="Where to write the programs.")],
    /,
    *,
    controllers: Annotated[
        bool, Parameter(negative=(), help="Run all controllers and the scheduler.")
    ] = False,
    controller: Annotated[
        tuple[str, ...],
        Parameter(negative=(), help="Run the controller with this name; can be repeated."),
    ] = (),
) -> None:
    """Write programs that make DeCube the control plane of controller-runtime's envtest.

    They replace etcd and kube-apiserver, and tests need no change. As with those,
    no controllers run by default. Prints the directory, for KUBEBUILDER_ASSETS.

    For example:

        KUBEBUILDER_ASSETS=$(decube dev envtest-assets bin/envtest) go test ./...
        decube dev envtest-assets bin/envtest --controllers
        decube dev envtest-assets bin/envtest --controller namespace-controller
    """
    from decube.cli.dev.envtest_assets import write_envtest_assets
    from decube.cli.terminal.output import print_line
    from decube.orchestrator.options import ALL_CONTROLLERS, validate_controller_selection

    selection = (ALL_CONTROLLERS, *controller) if controllers else controller
    validate_controller_selection(selection)
    directory = directory.absolute()
    write_envtest_assets(directory, selection)
    print_line(str(directory))
