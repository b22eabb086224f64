"""Job definitions: their validation, storage and secrets, and the arguments that they accept."""
