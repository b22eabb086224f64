"""The outbox that reaches every API server, and the last logs of deleted pods that go into it."""
