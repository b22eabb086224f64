"""The commands of `decube jobs`. Each is a function or an `app` of its module."""

from typing import Final

from cyclopts import App

_COMMANDS: Final = {
    "run": "execute:run",
    "execute": "execute:execute",
    "runs": "runs:runs",
    "status": "runs:status",
    "cancel": "runs:cancel",
    "retry": "runs:retry",
    "create": "definitions:create",
    "update": "definitions:update",
    "delete": "definitions:delete",
    "list": "definitions:list_jobs",
    "describe": "definitions:describe",
    "template": "definitions:template",
    "logs": "logs:logs",
    "getlogs": "logs:getlogs",
    "secrets": "secrets:app",
    "schedule": "schedules:app",
    "config": "configuration:config",
}

app = App(name="jobs", help="Publish commands and images, and run them.", version_flags=[])
for _name, _target in _COMMANDS.items():
    app.command(f"decube.cli.jobs.{_target}", name=_name)
