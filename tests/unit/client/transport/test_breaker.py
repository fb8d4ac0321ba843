"""The circuit breaker of sends, on a fake clock."""

from types import SimpleNamespace

import pytest

from raftsched.client import InvalidField, NameTaken, NoQuorum, Overloaded, RaftschedError, Unavailable
from raftsched.client.transport import breaker, failover

REJECTED, PROBE, WHOLE = None, 2.0, 5.0


@pytest.fixture
def send(monkeypatch: pytest.MonkeyPatch):
    """Sends at a time, and returns the timeout that the send was given. A failing send meets hung nodes."""
    clock, circuit = SimpleNamespace(now_s=0.0), breaker.CircuitBreaker()
    monkeypatch.setattr(breaker, "now_s", lambda: clock.now_s)
    monkeypatch.setattr(breaker, "_LONG_PROBE_INTERVALS_S", [30])

    def send(at_s: float, error: RaftschedError | None = None, meanwhile=lambda: None) -> float | None:
        clock.now_s, given_s = at_s, REJECTED
        try:
            with circuit.guard(WHOLE):
                given_s = failover.current_timeout_s(0.0)
                meanwhile()
                if error is not None:
                    clock.now_s = at_s + (failover.current_limit().silence_s or given_s)
                    raise error
        except RaftschedError as raised:
            assert raised is error or (type(raised) is Unavailable and "nothing was sent" in str(raised))  # noqa: PT017
        return given_s

    return send


def test_sends_fail_at_once_until_a_probe_succeeds(send) -> None:
    assert send(0, NoQuorum()) == WHOLE
    assert [send(5), send(6.9), send(7, NoQuorum()), send(9.4), send(10), send(10)] == [
        *(REJECTED, REJECTED, PROBE),
        *(REJECTED, PROBE, WHOLE),
    ]


def test_hung_nodes_occupy_a_thread_for_a_fifth_of_the_time(send) -> None:
    send(0, NoQuorum())
    probes = [send(half_s / 2, NoQuorum()) for half_s in range(10, 70)].count(PROBE)
    assert 0 < probes * breaker._PROBE_SILENCE_S <= 30 / 5


def test_only_sends_right_after_a_probe_join_it(send) -> None:
    send(0, NoQuorum())
    others = []
    send(7, NoQuorum(), lambda: others.extend([send(7.2), send(7.05, NoQuorum())]))
    assert others == [REJECTED, PROBE]


def test_a_slow_cluster_regularly_gets_the_whole_timeout(send) -> None:
    send(0, NoQuorum())
    assert [send(at_s, NoQuorum()) for at_s in range(10, 80, 10)] == [PROBE, PROBE, PROBE, WHOLE, PROBE, PROBE, PROBE]


def test_an_old_failure_rejects_nothing(send) -> None:
    send(0, NoQuorum())
    others = []
    assert send(40, meanwhile=lambda: others.append(send(41))) == WHOLE
    assert others == [WHOLE]


def test_a_refusal_by_a_node_closes_the_breaker_and_one_by_the_client_does_not(send) -> None:
    assert [send(0, NameTaken(code=6)), send(5, NoQuorum())] == [WHOLE, WHOLE]
    assert [send(12, InvalidField()), send(14.5, NameTaken(code=6)), send(16)] == [PROBE, PROBE, WHOLE]


def test_overload_does_not_open_the_breaker(send) -> None:
    assert [send(0, Overloaded(code=8)), send(5)] == [WHOLE, WHOLE]


@pytest.mark.parametrize(("served_s", "afterwards"), [(0.1, REJECTED), (4, WHOLE)])
def test_a_failure_does_not_count_while_other_sends_succeed(send, served_s: float, afterwards: float | None) -> None:
    send(0, NoQuorum(), lambda: send(served_s))
    assert send(5) == afterwards
