"""The commands of `decube jobs`. Each is a function or an `app` of its module."""

from typing import Final

from decube.cli.parsing.declarations import App

_COMMANDS: Final = {
    "Run jobs": {
        "run": "execute:run",
        "runs": "runs:runs",
        "status": "runs:status",
        "logs": "logs:logs",
        "files": "files:files",
        "download": "files:download",
        "cancel": "runs:cancel",
        "retry": "runs:retry",
        "schedule": "schedules",
        "triggers": "triggers",
    },
    "Workflows": {
        "steps": "steps:steps",
        "approve": "steps:approve",
        "reject": "steps:reject",
    },
    "Define jobs": {
        "list": "definitions:list_jobs",
        "describe": "definitions:describe",
        "template": "definitions:template",
        "create": "definitions:create",
        "update": "definitions:update",
        "delete": "definitions:delete",
        "secrets": "secrets",
    },
    "Compatibility": {
        "execute": "execute:execute",
        "getlogs": "logs:getlogs",
        "config": "configuration:config",
    },
}

app = App(
    name="jobs",
    help="""Publish commands and images as jobs, and run them on executors.

These are not Kubernetes' Jobs, which `decube get jobs` shows.
""",
)
app.add_groups("decube.cli.jobs", _COMMANDS)
