"""Long-lived bearer tokens, which an administrator creates and can revoke."""
