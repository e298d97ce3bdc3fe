"""Find out which runs a set of tables needs, what the runs cost, and how long they take."""
