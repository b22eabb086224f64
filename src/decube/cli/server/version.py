"""`decube version`."""

from cyclopts import App

from decube.cli.options import Output
from decube.cli.terminal.output import print_object
from decube.kit.version import product_version

app = App(name="version", version_flags=[])


@app.default
def version(*, output: Output = "table") -> None:
    """Print the version.

    For example:

        decube version
        decube version -o json
    """
    if output in ("table", "name"):
        print(f"decube {product_version()}")
    else:
        print_object({"version": product_version()}, output)
