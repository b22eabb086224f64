"""The recovery after a total loss: what a snapshot lacks comes back from the backups."""
