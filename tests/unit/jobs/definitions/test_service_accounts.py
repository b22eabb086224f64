"""How jobs name ServiceAccounts."""

from __future__ import annotations

import pytest

from decube.jobs.definitions.service_accounts import validate_accounts
from decube.jobs.types import EnvVars, JobSpec, Parameter, Step
from decube.kit.errors import Invalid


@pytest.mark.parametrize(
    ("spec", "message"),
    [
        (JobSpec(service_account="bank/teller"), "can use only the accounts of shop"),
        (JobSpec(service_account="a:b"), "DNS-1123"),
        (JobSpec(steps=(Step("a", job="other", service_account="a"),)), "job other has its own"),
        (
            JobSpec(service_account="a", env_vars=EnvVars(args=(Parameter("KUBECONFIG"),))),
            "KUBECONFIG is reserved",
        ),
    ],
)
def test_invalid_uses_are_rejected(spec: JobSpec, message: str) -> None:
    with pytest.raises(Invalid, match=message):
        validate_accounts("shop/deploy", spec)
