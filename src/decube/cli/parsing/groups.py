"""Groups of commands whose modules are imported only when they are needed."""

from collections.abc import Mapping, Sequence

from cyclopts import App, Group


def add_groups(app: App, package: str, groups: Mapping[str, Mapping[str, str | App]]) -> None:
    """Register commands without importing them; help keeps the order of `groups`.

    `groups` maps a title to names and their targets: an `App`, or below `package` either
    `MODULE:ATTRIBUTE`, or `MODULE` for its `app`.
    """
    for group_index, (title, commands) in enumerate(groups.items()):
        group = Group(title, sort_key=group_index)
        for index, (name, target) in enumerate(commands.items()):
            if isinstance(target, App):
                target.group, target.sort_key = group, index
                app.command(target, name=name)
            else:
                path = f"{package}.{target}{'' if ':' in target else ':app'}"
                app.command(path, name=name, group=group, sort_key=index)


def subcommands(group: App) -> list[str]:
    """Return the names of a group's commands. For cyclopts, `--help` is one of them."""
    return [name for name in group if not name.startswith("-")]


def split_command(root: App, arguments: Sequence[str]) -> tuple[App, list[str]]:
    """Return the command or group that the first arguments name, and the other arguments."""
    command, rest = root, list(arguments)
    while rest and rest[0] in subcommands(command):
        command = command[rest.pop(0)]
    return command, rest
