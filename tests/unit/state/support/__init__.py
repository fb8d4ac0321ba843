"""Machines, commands and models that the tests of the state machine share."""
