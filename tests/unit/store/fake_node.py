"""A node with fake clocks, for the tests of the pace."""

from dataclasses import dataclass

from raftsched.store.pacing import Pace


@dataclass
class FakeNode:
    """The clocks and the jobs of a node with one CPU, of which the machine gives it the part `cores`.

    While the core thread has work, it uses all CPU time that the reads leave, unless it `hangs`.
    """

    has_work: bool = True
    lags: bool = False
    hangs: bool = False
    cores: float = 1.0
    now_s: float = 0.0
    reads_s: float = 0.0
    jobs_s: float = 0.0
    loop_turns: int = 0

    def pace(self) -> Pace:
        pace = Pace(self)
        pace.foreground = self
        return pace

    def read_for(self, cpu_s: float) -> None:
        self.reads_s += cpu_s
        self.now_s += cpu_s / self.cores

    @property
    def share_of_reads(self) -> float:
        return self.reads_s / self.process_time()

    def monotonic(self) -> float:
        return self.now_s

    def thread_time(self) -> float:
        return self.reads_s

    def process_time(self) -> float:
        return self.reads_s + self.jobs_s

    def sleep(self, seconds: float) -> None:
        self.now_s += seconds
        if self.has_work and not self.hangs:
            self.jobs_s += seconds * self.cores

    def is_behind(self) -> bool:
        return self.lags

    def wait_for_loop(self, _timeout_s: float) -> None:
        self.loop_turns += 1
