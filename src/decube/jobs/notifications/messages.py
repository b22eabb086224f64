"""Renders the webhook, Slack and mail messages for a finished or lost run, or an approval."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.jobs.notifications.events import event_time
from decube.jobs.runs.states import is_kept_as_lost
from decube.notifications.formats import Text, build_mail, chat_body, format_lines

if TYPE_CHECKING:
    from email.message import EmailMessage

    from decube.jobs.notifications.events import AwaitedApproval
    from decube.jobs.runs.types import Run

_REASON_LENGTH_MAX: Final = 1000


class WebhookPayload(msgspec.Struct, frozen=True, kw_only=True):
    """The body of the webhook for a finished run.

    `name` and `status` exist for Proctor's clients: the run's id, and SUCCEEDED or FAILED.
    """

    name: str
    status: str
    id: str
    job: str
    state: str
    exit_code: int | None
    reason: str
    user: str
    schedule: str
    scheduled_at: str
    attempt: int
    created_at: str
    started_at: str
    finished_at: str


class ApprovalPayload(msgspec.Struct, frozen=True, kw_only=True):
    """The body of the webhook for a step that awaits approval since `started_at`."""

    id: str
    job: str
    state: str = "AWAITING_APPROVAL"
    step: str
    groups: tuple[str, ...]
    message: str
    user: str
    started_at: str
    timeout_seconds: int


def webhook_body(run: Run, awaited: AwaitedApproval | None = None) -> bytes:
    """Return the JSON body of the webhook for an approval, or else for the end of the run."""
    metadata, spec, status = run.metadata, run.spec, run.status
    if awaited is not None:
        return msgspec.json.encode(
            ApprovalPayload(
                id=metadata.name,
                job=spec.job,
                step=awaited.step,
                groups=awaited.approval.groups,
                message=awaited.approval.message,
                user=spec.user,
                started_at=awaited.started_at,
                timeout_seconds=awaited.approval.timeout_seconds,
            )
        )
    return msgspec.json.encode(
        WebhookPayload(
            name=metadata.name,
            status="SUCCEEDED" if status.state == "SUCCEEDED" else "FAILED",
            id=metadata.name,
            job=spec.job,
            state=status.state,
            exit_code=status.exit_code,
            reason=status.reason,
            user=spec.user,
            schedule=spec.schedule,
            scheduled_at=spec.scheduled_at,
            attempt=status.attempt,
            created_at=metadata.creation_timestamp,
            started_at=status.started_at,
            finished_at=status.finished_at,
        )
    )


def slack_body(run: Run, awaited: AwaitedApproval | None = None) -> bytes:
    """Return the JSON body for an incoming webhook of Slack, Mattermost and compatibles."""
    return chat_body(_title_and_details(run, awaited))


def mail_message(
    run: Run, sender: str, receiver: str, message_id: str, awaited: AwaitedApproval | None = None
) -> EmailMessage:
    """Return the mail that announces an approval, or a run's end or loss, as in RFC 5322.

    Retries have the same `Message-ID` and `Date`, so that mail programs drop a duplicate.
    """
    text = _title_and_details(run, awaited)
    return build_mail(text, sender, receiver, message_id, event_time(run, awaited))


def _title_and_details(run: Run, awaited: AwaitedApproval | None) -> Text:
    if awaited is None:
        return Text(_format_title(run), _format_run_details(run))
    lines = {
        "Run": run.metadata.name,
        "User": run.spec.user,
        "Message": awaited.approval.message,
        "Groups": ", ".join(awaited.approval.groups),
        "Approve": f"decube jobs approve {run.metadata.name} {awaited.step}",
    }
    return Text(f"{run.spec.job}: step {awaited.step} awaits approval", format_lines(lines))


def _format_title(run: Run) -> str:
    state = run.status.state.lower().replace("_", " ")
    if is_kept_as_lost(run):
        state += ", may still be running"
    code = run.status.exit_code
    return f"{run.spec.job}: {state}" + (f" with exit code {code}" if code else "")


def _format_run_details(run: Run) -> str:
    spec, status = run.spec, run.status
    lines = {
        "Run": run.metadata.name,
        "User": spec.user,
        "Schedule": spec.schedule,
        "Started": status.started_at,
        "Finished": status.finished_at,
        "Reason": status.reason[:_REASON_LENGTH_MAX],
    }
    if not status.finished_at:
        lines["Next"] = "the job may still be running, and the run waits for its executor"
        lines["Cancel"] = f"decube jobs cancel {run.metadata.name}"
    return format_lines(lines)
