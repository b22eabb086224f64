"""Makes and shows plans, for `decube plan` and for the option `--plan` of other commands."""
