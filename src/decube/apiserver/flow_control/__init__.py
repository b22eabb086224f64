"""API Priority and Fairness: classifies requests, and limits how many of a class run at once."""
