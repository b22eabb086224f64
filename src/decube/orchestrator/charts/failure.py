"""The error of all steps from a HelmChart to its release."""


class ChartFailure(Exception):
    """An attempt has failed. `reason` and the message become those of the condition `Ready`."""

    def __init__(self, reason: str, message: str) -> None:
        super().__init__(message)
        self.reason = reason
