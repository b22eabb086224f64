"""The REST API of access control: its on/off state, tokens, roles, and access reviews."""
