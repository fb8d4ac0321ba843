"""Lets failing work slow itself, and nothing else. docs/outages.md describes the outcome for users.

A *circuit* counts a *streak*: the attempts that have failed in a row. A long streak *opens* the circuit, which then
admits only *probes* (state/scheduler/probes.py), until one success *closes* it.

* `streaks` has that rule. Its numbers come from the leader (model/circuit_settings.py).
* `of_work` applies it to a handler in one namespace, which is then *paced*, and to the scopes of circuit breakers.
* `of_workers` applies it to one worker's attempts of a handler. The worker is then *ejected*.
* `events` is the entry point for commands.
"""
