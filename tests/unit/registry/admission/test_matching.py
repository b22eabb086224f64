"""A write is matched only against the webhooks and policies that have a rule for its resource."""

from __future__ import annotations

from typing import NamedTuple

from decube.registry.admission.matching import (
    RequestMatcher,
    index_webhooks_or_policies_by_resource,
)


class Hook(NamedTuple):
    rule: str

    @property
    def matcher(self) -> RequestMatcher:
        group, resource = self.rule.split(":")
        return RequestMatcher([{"apiGroups": [group], "resources": ["others", resource]}], {})


def test_wildcards_and_subresources_count_and_the_order_is_kept() -> None:
    of_pods = [Hook(rule) for rule in (":pods/exec", "*:*/*", ":*", "*:pods", ":*/status")]
    lookup = index_webhooks_or_policies_by_resource(
        [Hook("apps:*"), *of_pods, Hook("*:podtemplates")]
    )
    assert lookup("", "pods") == of_pods
    assert lookup("apps", "deployments") == [Hook("apps:*"), Hook("*:*/*")]
