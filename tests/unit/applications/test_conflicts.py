"""Which domains a deployment would take from others."""

from __future__ import annotations

import pytest

from decube.applications.names import labels_of, new_object
from decube.applications.projects.conflicts import Claimant, Holder, require_free_domains
from decube.kit.errors import Conflict
from decube.model.addons.sites import REDIRECT_ANNOTATION


def test_a_redirect_holds_its_domain_in_its_own_namespace_too() -> None:
    """The deployment succeeded, and its domain still led to the other application."""
    spec = {"rules": [{"host": "www.example.com"}]}
    redirect = new_object("Ingress", "www", labels_of("shop"), spec=spec)
    redirect["metadata"]["annotations"] = {REDIRECT_ANNOTATION: "example.com"}
    new = new_object("Ingress", "blog", labels_of("blog"), spec=spec)
    claimant = Claimant("team", "blog", may_see=bool)
    with pytest.raises(Conflict, match="shop in the namespace team already serves the domain"):
        require_free_domains(claimant, [new], [Holder("team", redirect)])
