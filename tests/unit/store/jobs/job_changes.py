"""Changes the table of jobs and a dict of whole rows alike, and compares every way to read the two."""

import random
from collections.abc import Sequence

from raftsched.store import arrays, id_columns, keys, rows
from raftsched.store.environment import View
from raftsched.store.jobs import job_table
from raftsched.store.jobs.job_heads import JobHeads, read, stretch_beyond
from raftsched.store.writer import Writer

WAYS = "put", "put_heads", "arrays", "delete"


def any_row(chance: random.Random) -> bytes:
    name = chance.randbytes(chance.randrange(9))
    return rows.JOB.pack(chance.randint(1, 9), *(chance.getrandbits(32) for _ in range(7)), len(name)) + name


def append(writer: Writer, first: int, count: int, *, as_whole_rows: bool = False) -> dict[bytes, bytes]:
    chance = random.Random(first)
    new = {packed_job: any_row(chance) for packed_job in id_columns.pack_id_range(first, count)}
    if as_whole_rows:
        writer.put_many(writer.tables.jobs, list(new), list(new.values()))
    else:
        job_table.append(writer, list(new), list(new.values()))
    return new


def change_some(writer: Writer, model: dict[bytes, bytes], chance: random.Random, ways: Sequence[str] = WAYS) -> None:
    some = chance.sample(list(model), min(len(model), chance.choice((1, 5, 60))))
    match chance.choice(ways):
        case "put":
            for packed_job in some:
                model[packed_job] = any_row(chance)
                job_table.put(writer, packed_job, model[packed_job])
        case "put_heads":
            model |= {key: rows.changed_job(model[key], scheduled_for_ms=chance.getrandbits(40)) for key in some}
            job_table.put_heads(writer, some, [model[key] for key in some])
        case "arrays":
            heads = JobHeads(writer, arrays.unpack(b"".join(some)))
            heads.records["last_execution"] = execution = chance.getrandbits(40)
            heads.write()
            model |= {key: rows.changed_job(model[key], last_execution=keys.pack_id(execution)) for key in some}
        case "delete":
            job_table.delete(writer, sorted(some))
            for packed_job in some:
                del model[packed_job]


def check_reads(reads: View | Writer, model: dict[bytes, bytes], asked: list[bytes]) -> None:
    ordered, wanted, start = sorted(model.items()), list(map(model.get, asked)), asked[0]
    assert job_table.count(reads) == len(model)
    assert list(job_table.scan(reads)) == ordered
    assert list(job_table.scan_beyond(reads, start)) == [one for one in ordered if one[0] > start]
    backwards = job_table.scan_beyond(reads, start, backwards=True)
    assert list(backwards) == [one for one in reversed(ordered) if one[0] < start]
    assert job_table.get_each(reads, asked) == [job_table.get(reads, key) for key in asked] == wanted
    heads = [head.tobytes()[1:] for head in read(reads, arrays.unpack(b"".join(asked)))]
    assert heads == [(row or bytes(rows.JOB_HEAD_BYTES))[: rows.JOB_HEAD_BYTES] for row in wanted]
    view = reads.view() if isinstance(reads, Writer) else reads
    for backwards in (False, True):
        beyond = [one for one in ordered if one[0] != start and (one[0] < start) == backwards][
            :: -1 if backwards else 1
        ]
        stretch = stretch_beyond(view, keys.unpack_id(start), 100, backwards=backwards)
        found = [*zip(arrays.as_keys(stretch.ids), stretch.heads, strict=True)] if stretch else []
        assert bool(found) == bool(beyond)
        assert [(key, head.tobytes()[1:]) for key, head in found] == [
            (key, row[: rows.JOB_HEAD_BYTES]) for key, row in beyond[: len(found)]
        ]
