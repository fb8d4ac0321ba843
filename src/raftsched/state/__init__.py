"""The deterministic state machine, which makes every decision about jobs. Start at `machine.py`."""
