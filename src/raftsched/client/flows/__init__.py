"""The worker's side of an execution's journal. Comments cite the rules J1 to J11 of docs/journal-protocol.md."""
