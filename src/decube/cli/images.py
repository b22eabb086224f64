"""`decube images`: the images that the cluster stores itself."""

import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final

from cyclopts import App, Parameter

from decube.cli.kubernetes.options import AllNamespaces, Cluster, Session
from decube.cli.options import Output
from decube.cli.terminal.confirmation import Yes, confirm
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import format_size, print_line, print_list, print_object
from decube.cli.terminal.progress import ProgressCallback, progress_bar
from decube.cli.terminal.table import print_table
from decube.kit.errors import Invalid, NotFound

if TYPE_CHECKING:
    from decube.images.push import Progress, PushedImage

_SHORT_DIGEST: Final = slice(len("sha256:"), len("sha256:") + 12)
app = App(name="images", help="Store images in the cluster, without a registry.", version_flags=[])


@app.command
def push(
    source: Annotated[
        str,
        Parameter(
            help="A directory with a Dockerfile, an image archive, or an image that docker, podman "
            "or buildah has. A path needs a slash, unless it is . or ends with .tar."
        ),
    ],
    *,
    name: Annotated[
        str, Parameter(help="NAME[:TAG] in the cluster; by default the source's.")
    ] = "",
    file: Annotated[
        Path | None, Parameter(name=["--file", "-f"], help="The Dockerfile of a build.")
    ] = None,
    build_arg: Annotated[
        tuple[str, ...], Parameter(negative=(), help="NAME=VALUE for a build; can be repeated.")
    ] = (),
    target: Annotated[str, Parameter(help="The stage of the Dockerfile to build.")] = "",
    platform: Annotated[
        str, Parameter(help="What to build for, like linux/arm64; by default the server's.")
    ] = "",
    builder: Annotated[
        str,
        Parameter(
            env_var="DECUBE_BUILDER",
            help="docker, podman, buildah or its path; by default the first that works.",
        ),
    ] = "",
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> None:
    """Store an image in a namespace, and print the reference for its pods.

    Only the layers that the namespace lacks are sent.

    For example:

        decube images push . --name web
        decube images push web:1.2 -n shop
        decube images push web.tar
    """
    from decube.images.builders import Build
    from decube.images.push import build_image, push_image, server_platform

    path = _source_path(source)
    name = name or _default_name(source, path)
    if any("=" not in argument for argument in build_arg):
        raise Invalid("--build-arg must be NAME=VALUE", field="build-arg")
    arguments = dict(argument.split("=", 1) for argument in build_arg)
    build = None
    if path is not None and path.is_dir():
        build = Build(path, file and file.absolute(), arguments, target, platform)
    elif file or build_arg or target or platform:
        raise Invalid(
            f"--file, --build-arg, --target and --platform need a directory, not {source}"
        )

    async def work(session: Session) -> tuple[PushedImage, str]:
        where = session.api, session.namespace, name
        with _layer_progress() as show:
            if build is not None:
                image = await build_image(*where, build, builder=builder, progress=show)
            else:
                image = await push_image(*where, path or source, builder=builder, progress=show)
        return image, await server_platform(session.api)

    _print_pushed(*cluster.run(work), output)


@app.command(name="list")
def list_(
    *, all_namespaces: AllNamespaces = False, cluster: Cluster = Cluster(), output: Output = "table"
) -> None:
    """List the images of a namespace, the newest first.

    With -o name, it prints the references for pods.

    For example:

        decube images list -n shop
    """

    async def work(session: Session) -> tuple[str, list[dict[str, Any]]]:
        namespace = "" if all_namespaces else session.namespace
        return namespace, await _call(session, "GET", namespace)

    namespace, images = cluster.run(work)
    if output in ("json", "yaml"):
        print_list("images", images, output)
    elif output == "name":
        for image in images:
            print_line(image["reference"])
    else:
        first = 0 if all_namespaces else 1
        columns = ("NAMESPACE", "NAME", "DIGEST", "SIZE", "COPIES", "STATUS", "PUSHED")
        print_table(columns[first:], [_row(image)[first:] for image in images])
        if namespace and not images:
            report(f"there are no images in the namespace {namespace}", "-A shows all namespaces")


@app.command
def remove(
    *images: Annotated[
        str,
        Parameter(
            help="A reference, a digest as the list shows it, or a name for all that have it."
        ),
    ],
    orphaned: Annotated[
        bool, Parameter(negative=(), help="Remove the images of all deleted namespaces instead.")
    ] = False,
    yes: Yes = False,
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> None:
    """Remove images from all servers, unless a workload or a rollback needs them.

    For example:

        decube images remove web:1.2 -n shop
        decube images remove 3f9a1c0b7d2e
    """
    from decube.images.push import images_path

    if bool(images) == orphaned:
        raise Invalid("name the images to remove, or use --orphaned without any")
    if orphaned:
        confirm("remove the images of all deleted namespaces", yes=yes)
        removed = cluster.run(lambda session: _call(session, "DELETE", ""))
    else:
        stored = cluster.run(lambda session: _call(session, "GET", session.namespace))
        found = {image["digest"]: image for word in images for image in _select(stored, word)}
        removed = list(found.values())
        confirm(f"remove {', '.join(map(_label, removed))}", yes=yes)

    async def work(session: Session) -> None:
        for image in removed:
            if not orphaned:
                path = f"{images_path(session.namespace)}/{image['digest']}"
                await session.api.call("DELETE", path)
            if output in ("table", "name"):
                print_line(image["reference"] if output == "name" else f"{_label(image)} removed")

    cluster.run(work)
    if output in ("json", "yaml"):
        print_list("images", removed, output)


async def _call(session: Session, method: str, namespace: str) -> list[dict[str, Any]]:
    from decube.images.push import explain_missing_route, images_path

    try:
        return list((await session.api.call(method, images_path(namespace)))["images"])
    except NotFound as error:
        raise explain_missing_route(error) from None


@contextmanager
def _layer_progress() -> Iterator[Progress]:
    """Draw a bar for the current layer. There is none before the first, as the builder draws."""
    bars: dict[str, ProgressCallback] = {}
    with ExitStack() as stack:

        def show(digest: str, done: int, total: int) -> None:
            if digest not in bars:
                stack.close()
                bars.clear()
                title = f"layer {digest[_SHORT_DIGEST]}"
                bars[digest] = stack.enter_context(progress_bar(title, in_bytes=True))
            bars[digest](done, total)

        yield show


def _source_path(source: str) -> Path | None:
    """Return the file or directory that a source names; None for an image of the builder."""
    path = Path(source)
    is_path = path.is_absolute() or source.startswith(".") or source.endswith((".tar", ".tar.gz"))
    return path if is_path or ("/" in source and path.exists()) else None


def _default_name(source: str, path: Path | None) -> str:
    if path is None:
        return source.partition("@")[0].rpartition("/")[2]
    return path.resolve().name.removesuffix(".gz").removesuffix(".tar").lower()


def _select(images: list[dict[str, Any]], word: str) -> list[dict[str, Any]]:
    found = [
        image
        for image in images
        if word
        in (image["reference"], image["name"], image["digest"], image["digest"][_SHORT_DIGEST])
    ]
    if not found:
        raise NotFound(f"the namespace has no image {word}", hint="`decube images list` shows them")
    return found


def _label(image: dict[str, Any]) -> str:
    return f"{image['name']} ({image['digest'][_SHORT_DIGEST]})"


def _row(image: dict[str, Any]) -> list[str]:
    identity = image["namespace"], image["name"], image["digest"][_SHORT_DIGEST]
    size, copies = format_size(image["size_bytes"]), str(image["copies"])
    return [*identity, size, copies, image["status"], image["pushed_at"]]


def _print_pushed(image: PushedImage, server_platform: str, output: str) -> None:
    if image.platform != server_platform:
        warning = f"the image is for {image.platform}, but the server is {server_platform}"
        print(f"warning: {warning}", file=sys.stderr)
    if output in ("json", "yaml"):
        print_object(image._asdict(), output)
        return
    if output == "table":
        sent = f"{image.layers_sent} of {image.layers} layers ({format_size(image.bytes_sent)})"
        print(f"sent {sent}", file=sys.stderr)
    print_line(image.reference)
