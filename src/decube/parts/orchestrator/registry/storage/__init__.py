"""Objects as rows of the store: encoding, transactions, lists, selectors and encryption."""
