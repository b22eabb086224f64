"""The page of commands describes each option once, and loses none."""

from __future__ import annotations

from tools.shared_options import describe_options_once

YES = "* `--yes, -y`: Do not ask. *[default: False]*\n"
OUTPUT = "* `--output, -o CHOICE`: The output format. *[choices: table, json]* *[default: table]*\n"
FILE = "* `--file PATH`: The manifests.\n"
OTHER_FILE = "* `--file PATH`: The archive.\n"


def command(name: str, *options: str) -> str:
    return f"## decube {name}\n\n**Parameters**:\n\n{''.join(options)}\n"


def test_repeated_options_become_links() -> None:
    commands = [command("a", YES, FILE), command("b", YES, FILE, OUTPUT), command("c", OTHER_FILE)]
    commands += [command(name, YES) for name in "def"]
    _, a, b, c, *_, shared, _ = describe_options_once("# C\n\n" + "".join(commands)).split("\n## ")
    assert FILE in a
    assert b == (
        "decube b\n\n**Also**: `--file` as in [`a`](#decube-a); "
        "[shared](#shared-options) `-o table|json`, `--yes`\n"
    )
    assert OTHER_FILE in c
    assert shared.endswith("* `--yes, -y`: Do not ask.\n")
