"""`decube alerts`: receivers, silences and the list of alerts."""
