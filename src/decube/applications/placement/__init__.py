"""The leader's work that prepares applications for the loss of a machine."""
