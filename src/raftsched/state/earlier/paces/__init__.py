"""What level 6 has instead of rules/circuits/: paces at a handler's measured rate, and outlier detection.

* `events` is the entry point for commands, and `migration` ends these mechanisms when the level rises.
* `failing_handlers` paces handlers and opens circuit breakers, with `usual_failures` and `keyed_probes`. `circuits`
  limits that work to the rate in `baselines`, or to the probes of `breaker_probes`.
* `outlier_detection` ejects workers, `outliers` keeps its rows, and `probing` chooses what such a worker gets.
* `stray_failures` samples the failures that count.
"""
