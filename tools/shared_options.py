"""Rewrites cyclopts' page of commands so that it describes each option once.

An option that many commands have is in a section at the end. Any other repeated option is described
by the first command that has it, and later commands link there. Options count as the same only if
their whole lines are equal, so a name with several meanings keeps each of them.
"""

from __future__ import annotations

import re
from collections import Counter
from typing import Final

_SHARED_USES_MIN: Final = 5
_COMMAND: Final = re.compile(r"^(?=#+ decube )", re.MULTILINE)
_CONNECTION: Final = re.compile(r"\*\*Connection\*\*:\n\n((?:\* .*\n)+)")
_OPTION: Final = re.compile(r"^\* `--.*\n", re.MULTILINE)
_OUTPUT: Final = re.compile(
    r"^\* `--output, -o CHOICE`: The output format\. "
    r"\*\[choices: ((\w+).*?)\]\* \*\[default: \2\]\*\n",
    re.MULTILINE,
)
_EMPTY_LIST: Final = re.compile(r"^\*\*[^\n]*\*\*:\n\n(?!\* )\n*", re.MULTILINE)
_SHARED_HEAD: Final = """## Shared options

A command lists these by name under **Also**. Flags are off by default.

* `--output, -o CHOICE`: The output format. Each command lists its formats, the default first.
"""


def describe_options_once(page: str) -> str:
    """Return the page with its repeated options replaced by links, and the shared ones added."""
    page = page.replace(" *[default: False]*", "") + "\n"
    blocks = _CONNECTION.findall(page)
    connection = dict.fromkeys(line for block in blocks for line in block.splitlines(keepends=True))
    shared = _find_shared(_OUTPUT.sub("", _CONNECTION.sub("", page)))

    head, *commands = _COMMAND.split(page)
    first_commands: dict[str, str] = {}
    sections = [_rewrite_command(command, shared, first_commands) for command in commands]
    tail = [_SHARED_HEAD, *sorted(shared), "\n## Connection options\n\n", *connection]
    return "".join([head, *sections, *tail])


def _find_shared(page: str) -> set[str]:
    """Return the most common line of each option, if enough commands have it."""
    by_name: dict[str, str] = {}
    for line, uses in Counter(_OPTION.findall(page)).most_common():
        if uses >= _SHARED_USES_MIN:
            by_name.setdefault(_name_of(line), line)
    return set(by_name.values())


def _rewrite_command(section: str, shared: set[str], first_commands: dict[str, str]) -> str:
    """Shorten a command's section, and note in `first_commands` which options it describes."""
    command = section.partition("\n")[0].lstrip("# ")
    section, connections = _CONNECTION.subn("", section)
    formats = [found[1].replace(", ", "|") for found in _OUTPUT.finditer(section)]
    section = _OUTPUT.sub("", section)

    shared_names = [f"`-o {choices}`" for choices in formats]
    borrowed: dict[str, list[str]] = {}
    for line in _OPTION.findall(section):
        if line in shared:
            shared_names.append(_name_of(line))
        elif first_commands.setdefault(line, command) != command:
            borrowed.setdefault(first_commands[line], []).append(_name_of(line))
        else:
            continue
        section = section.replace(line, "", 1)

    also = [f"{', '.join(names)} as in {_link(first)}" for first, names in borrowed.items()]
    if shared_names:
        also.append(f"[shared](#shared-options) {', '.join(shared_names)}")
    if connections:
        also.append("[connection](#connection-options)")
    section = _EMPTY_LIST.sub("", section).rstrip() + "\n\n"
    return f"{section}**Also**: {'; '.join(also)}\n\n" if also else section


def _name_of(line: str) -> str:
    return "`" + re.split(r"[ ,`]", line.removeprefix("* `"))[0] + "`"


def _link(command: str) -> str:
    return f"[`{command.removeprefix('decube ')}`](#{command.replace(' ', '-')})"
