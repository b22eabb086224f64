"""Whether an application survives the loss of each machine, and what would make it so."""
