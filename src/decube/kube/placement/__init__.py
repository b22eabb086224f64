"""What the leader, the scheduler and the agents share to prepare for the loss of a machine."""
