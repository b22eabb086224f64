from __future__ import annotations

import pytest

from decube.jobs.definitions.validation import RECEIVERS_MAX, validate_receivers
from decube.jobs.types import Notification
from decube.kit.errors import Invalid

URL = "https://hooks.example/x"


def test_receivers_that_can_be_reached_are_accepted() -> None:
    validate_receivers(
        [
            Notification("webhook", to=URL),
            Notification("slack", secret="SLACK_URL"),  # noqa: S106 - the name of a secret
            Notification("mail", to="o'neil+ops@example.com"),
        ],
        ["SLACK_URL"],
    )


@pytest.mark.parametrize(
    ("receiver", "reason"),
    [
        (Notification("webhook"), "needs either to with a URL, or secret"),
        (Notification("slack", to=URL, secret="A"), "needs either to"),  # noqa: S106 - as above
        (Notification("webhook", to="ops@example.com"), "is not a URL"),
        (Notification("slack", secret="A"), "declares no secret 'A'"),  # noqa: S106 - as above
        (Notification("mail", to=URL), "is not a mail address"),
        (Notification("mail", to="a@example.com, b@example.com"), "is not a mail address"),
        (Notification("mail", to="a@example.com\r\nBcc: b@example.com"), "is not a mail address"),
    ],
)
def test_a_receiver_that_cannot_be_reached_is_rejected(receiver: Notification, reason: str) -> None:
    with pytest.raises(Invalid, match=reason) as caught:
        validate_receivers([receiver], [])
    assert caught.value.field == "notify"


def test_the_number_of_receivers_has_a_limit() -> None:
    with pytest.raises(Invalid, match="more than 10"):
        validate_receivers([Notification("webhook", to=URL)] * (RECEIVERS_MAX + 1), [])
