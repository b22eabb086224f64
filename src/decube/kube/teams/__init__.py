"""The rules for the namespace of a team, which admission and `decube teams` share. Pure."""
