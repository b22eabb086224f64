"""What notifications say, and that texts of users stay text."""

from __future__ import annotations

import json
from datetime import UTC, datetime

from msgspec.structs import replace
from tests.support.jobs.workflows import PlannedRun, step, workflow
from tests.unit.jobs.notifications.runs import REASON, ended_run

from decube.jobs.notifications.events import awaited_approval
from decube.jobs.notifications.messages import mail_message, slack_body, webhook_body
from decube.notifications.webhook_signatures import signature_headers


def test_a_webhook_has_the_fields_of_proctor_and_the_whole_result() -> None:
    body = json.loads(webhook_body(ended_run(state="TIMED_OUT")))
    assert (body["name"], body["status"]) == ("1000000000000000001", "FAILED")
    assert (body["job"], body["state"], body["exit_code"]) == ("backup", "TIMED_OUT", 3)
    assert body["reason"] == REASON
    assert json.loads(webhook_body(ended_run(state="SUCCEEDED")))["status"] == "SUCCEEDED"


def test_the_signature_is_that_of_standard_webhooks() -> None:
    """The example of https://docs.svix.com/receiving/verifying-payloads/how-manual."""
    headers = signature_headers(
        "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw",
        "msg_p5jXN8AQM9LWM0D4loKWxJek",
        datetime.fromtimestamp(1614265330, UTC),
        b'{"test": 2432232314}',
    )
    assert headers == {
        "webhook-id": "msg_p5jXN8AQM9LWM0D4loKWxJek",
        "webhook-timestamp": "1614265330",
        "webhook-signature": "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=",
    }
    unsigned = signature_headers("", "1.0", datetime(2026, 1, 1, tzinfo=UTC), b"")
    assert "webhook-signature" not in unsigned


def test_a_text_cannot_mention_a_channel_or_become_markup_in_slack() -> None:
    body = json.loads(slack_body(ended_run()))
    assert body["mrkdwn"] is False
    assert "backup: failed with exit code 3\n" in body["text"]
    assert "&lt;!channel&gt; &amp; @\u200ball  Bcc: eve@\u200bexample.com" in body["text"]


def test_a_text_cannot_add_a_header_to_a_mail() -> None:
    mail = mail_message(ended_run(), "decube@example.com", "ops@example.com", "1.0")
    assert mail["Subject"] == "backup: failed with exit code 3"
    assert mail["Bcc"] is None
    assert "Reason: <!channel> & @all  Bcc: eve@example.com\n" in mail.get_content()


def test_a_mail_follows_rfc_5322() -> None:
    """Mail servers reject a mail without `Date` or `Message-ID`, or file it as spam."""
    run = ended_run()
    run = replace(run, status=replace(run.status, reason="Zoë"))
    mail = mail_message(run, "DeCube <decube@example.com>", "ops@example.com", "17.0")
    assert mail["Date"] == "Thu, 01 Jan 2026 12:00:00 +0000"
    assert mail["Message-ID"] == "<17.0@example.com>"
    assert mail.as_bytes().isascii()
    assert "Zoë" in mail.get_content()


def test_an_approval_is_announced_with_its_message_and_its_command() -> None:
    approval = {"groups": ["release"], "message": "<!channel> Go?"}
    run = PlannedRun(workflow(step("go", approval=approval))).run
    awaited = awaited_approval(run, "go")
    body = json.loads(webhook_body(run, awaited))
    assert (body["state"], body["step"], body["groups"]) == ("AWAITING_APPROVAL", "go", ["release"])
    assert "Message: &lt;!channel&gt; Go?" in json.loads(slack_body(run, awaited))["text"]
    mail = mail_message(run, "decube@example.com", "ops@example.com", "1.0.go", awaited)
    assert mail["Subject"] == "flow: step go awaits approval"
    assert f"decube jobs approve {run.metadata.name} go" in mail.get_content()
