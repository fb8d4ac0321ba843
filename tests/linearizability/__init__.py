"""Records a history of calls to real nodes under faults, and has Porcupine judge it; see docs/testing.md."""
