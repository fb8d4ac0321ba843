"""Tasks that share time slices let the event loop run between their computations."""

import asyncio

import pytest

from raftsched.client.worker.time_slices import SLICE_S, Sliced, TimeSlices


class Computer:
    """Starts tasks whose computations each take a whole slice, on a clock that only they advance."""

    def __init__(self) -> None:
        self.computed: list[str] = []
        self._slices = TimeSlices(lambda: len(self.computed) * 1.5 * SLICE_S)

    def sliced(self, name: str, times: int = 1) -> Sliced:
        async def compute() -> None:
            await asyncio.sleep(0)
            for _ in range(times):
                self.computed.append(name)
                await asyncio.sleep(0)

        return Sliced(compute(), self._slices)


async def awaiting(sliced: Sliced) -> None:
    await sliced


@pytest.mark.parametrize("wrap", [lambda sliced: sliced, awaiting], ids=["plain", "task-factory"])
async def test_tasks_that_wake_together_compute_in_separate_iterations(wrap) -> None:
    computer = Computer()
    tasks = asyncio.gather(*(wrap(computer.sliced(name)) for name in "abcde"))
    await asyncio.sleep(0)
    seen = set()
    while not tasks.done():
        seen.add(len(computer.computed))
        await asyncio.sleep(0)
    await tasks
    assert seen == {0, 1, 2, 3, 4, 5}


async def test_a_task_that_keeps_computing_starves_no_other() -> None:
    computer = Computer()
    await asyncio.gather(*(computer.sliced(name, 3) for name in "abc"))
    assert "".join(computer.computed) == "abcabcabc"


async def test_a_task_that_is_cancelled_while_it_waits_blocks_no_other() -> None:
    computer = Computer()
    first, second, third = (asyncio.create_task(computer.sliced(name)) for name in "abc")
    for _ in range(2):
        await asyncio.sleep(0)
    assert computer.computed == ["a"]
    second.cancel()
    await asyncio.gather(first, third)
    assert (computer.computed, second.cancelled()) == (["a", "c"], True)
