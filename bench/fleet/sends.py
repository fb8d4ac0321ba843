"""Starts the load of the senders of single jobs and evaluates their records, in the same way for every system."""

import json
import time
from dataclasses import asdict
from typing import Any

import numpy as np

from bench.fleet.meter import Meter
from bench.fleet.point import Point
from bench.support.measure import percentiles_ms
from tests.waiting import until

# The senders set `ready` and wait for `start_us`. They count their `sends`, and set `ended` when the last has returned.
_HEADER = np.dtype([(name, np.int64) for name in ("ready", "start_us", "sends", "ended")])
# When a job's send began and succeeded, and when its handler first started: microseconds since the epoch, or else 0.
_RECORD = np.dtype([(name, np.int64) for name in ("began_us", "accepted_us", "started_us")])


class Sends:
    """Shares the file `path` with senders and handlers. The file has a header, and then a record for each job."""

    def __init__(self, point: Point, meter: Meter) -> None:
        self._point, self._meter = point, meter
        self.path = meter.runs_path.with_name("sends.bytes")
        self._records = np.memmap(self.path, _RECORD, "w+", _HEADER.itemsize, point.most_jobs)
        self._header = np.memmap(self.path, _HEADER, "r+", shape=1)[0]

    @property
    def options(self) -> list[str]:
        """The options of programs/senders.go."""
        point = self._point
        return [
            f"--sends={self.path}",
            f"--phases={json.dumps([asdict(phase) for phase in point.phases.values()])}",
            f"--open-loop={point.open_loop}",
            f"--send-timeout={point.send_timeout_s}s",
        ]

    def measure(self) -> dict[str, Any]:
        """Runs all phases, and waits until every accepted job has run."""
        point, meter = self._point, self._meter
        until(self._are_senders_ready, "the senders are ready")
        meter.curve.clear()
        end_s, spans_us = time.time(), {}
        self._header["start_us"] = end_s * 1e6
        for name, phase in point.phases.items():
            spans_us[name] = (end_s * 1e6, (end_s + phase.seconds) * 1e6)
            end_s += phase.seconds
            if name == "measured":
                figures = meter.measure(end_s - time.time(), count=None if point.workers else self._accepted)
            else:
                meter.follow(end_s - time.time())
        meter.follow(point.timeout_s, lambda _: bool(self._header["ended"]) and not self._unfinished())
        figures |= self._figures_between(*spans_us["measured"])
        if point.scenario == "overload":
            figures |= {"capacity": point.capacity, "served_share": round(figures["per_s"] / point.capacity, 2)}
            figures |= {name: self._figures_between(*spans_us[name]) for name in ("before", "after")}
        return {**figures, "accepted": self._accepted(), "unfinished": self._unfinished()}

    def _are_senders_ready(self) -> bool:
        self._meter.sample()
        return bool(self._header["ready"])

    def _sent(self) -> np.ndarray:
        return self._records[: self._header["sends"]]

    def _accepted(self) -> int:
        return int(np.count_nonzero(self._sent()["accepted_us"]))

    def _unfinished(self) -> int | None:
        runs = self._meter.runs[self._sent()["accepted_us"].astype(bool).nonzero()]
        return int(np.count_nonzero(runs == 0)) if self._point.workers else None

    def _figures_between(self, from_us: float, to_us: float) -> dict[str, Any]:
        sent, took_s = np.array(self._sent()), (to_us - from_us) / 1e6
        began, accepted = (sent[(from_us <= sent[name]) & (sent[name] < to_us)] for name in ("began_us", "accepted_us"))

        def latency_ms(field: str) -> dict[str, float] | None:
            reached = began[began[field] > 0]
            return percentiles_ms(((reached[field] - reached["began_us"]) / 1_000).tolist()) if len(reached) else None

        return {
            "offered_per_s": round(len(began) / took_s),
            "sent_per_s": round(len(accepted) / took_s),
            "failed": int(np.count_nonzero(began["accepted_us"] == 0)),
            "send_ms": latency_ms("accepted_us"),
            "start_ms": latency_ms("started_us"),
        }
