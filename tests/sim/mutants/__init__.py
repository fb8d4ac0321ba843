"""Mutants: bugs that are injected on purpose, to show that the simulator's checks detect them."""
