"""Records a history of calls to real nodes under faults, and checks it with Porcupine; see tests/README.md."""
