"""The commands of `decube jobs`. Each is a function or an `app` of its module."""

from typing import Final

from cyclopts import App

from decube.cli.parsing.groups import add_groups

_COMMANDS: Final = {
    "Run jobs": {
        "run": "execute:run",
        "machines": "choices:machines",
        "runs": "runs:runs",
        "status": "runs:status",
        "logs": "logs:logs",
        "files": "files:files",
        "download": "files:download",
        "cancel": "runs:cancel",
        "retry": "retry:retry",
        "prune": "prune:prune",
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
        "shared-secrets": "shared_secrets",
        "oidc-token": "oidc_token:oidc_token",
        "sources": "sources",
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
    version_flags=[],
)
add_groups(app, "decube.cli.jobs", _COMMANDS)
