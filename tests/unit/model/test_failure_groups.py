"""Errors are in the same group when they have one task, and only their values differ."""

import pytest

from raftsched.model.command_programs import programs_of
from raftsched.model.failure_groups import Task, earlier_group_of, group_of


@pytest.mark.parametrize(
    ("error", "pattern"),
    [
        ('psycopg2.Error: order 17 is locked\n  File "a.py", line 3', "order * is locked"),
        ("no route to 10.0.0.7:5432 after 1.5s", "no route to * after *"),
        ("late since 2030-01-31T09:00:00+01:00", "late since *"),
        ("user 123e4567-abcd-12d3-a456-426614174000 is gone", "user * is gone"),
        ("ann.lee+x@example.com bounced", "* bounced"),
        ("<Pool at 0x7f3a9c> lacks report_12.csv", "<Pool at *> lacks report_*.csv"),
        ("HTTP 503 for request 9f86d081", "HTTP 503 for request *"),
        ("exit status 2, output:\nstep 1\ndisk full\n", "exit status 2, output: disk full"),
        ("größer als 5", "größer als *"),
        ("", ""),
        ("z" * 4_096, "z" * 200),
    ],
    ids=range(11),
)
def test_the_pattern_of_level_5_keeps_the_words_and_status_codes(error: str, pattern: str) -> None:
    assert earlier_group_of("psycopg2.Error", error).pattern == pattern


# Pairs of lines: an error in which | stands for a line break, and its pattern.
_PATTERNS = """
[Errno 2] No such file or directory: 'red-old-fox.jpg'|  File "a.py", line 3
[Errno 2] No such file or directory: *
can't open "Ann's résumé.pdf" for user=ann, retry in 1.5 s
can't open * for user=*, retry in *
'NoneType' object has no attribute 'email'
'NoneType' object has no attribute 'email'
No module named 'yaml'
No module named 'yaml'
invalid literal for int() with base 10: 'abc'
invalid literal for int() with base *
404 Client Error: Not Found for url: https://api.example.com/users/ann?page=2
404 Client Error: Not Found for url: *
Server error '503 Service Unavailable' for url 'https://example.com/a'
Server error 503 for url *
HTTPSConnectionPool(host='a.com', port=443): Max retries exceeded with url: /v1/x (Caused by E('<C>: [Errno 111] no'))
HTTPSConnectionPool(host=*, port=*): Max retries exceeded with url: * (Caused by E(Errno 111))
No such customer: cus_NfKxYzAbCdEf, order ORD-17-X of ann.lee+x@example.com at Mon, 4 Jan 2030 09:00:00
No such customer: *, order * of * at *
user 123e4567-abcd-12d3-a456-426614174000 lacks [1, 22, 333] in C:\\Users\\ann\\größe.txt
user * lacks [*] in *
(1062, "Duplicate entry 'ann' for key 'name'")
(1062, *)
Command '['convert', '-q', 'Ann Lee']' returned non-zero exit status 1.
Command * returned non-zero exit status 1.
HTTP 503 for /search?q=ann&page=two
HTTP 503 for *
exit status 1, output:|cat: my summer notes: No such file or directory
exit status 1, output: cat: *: No such file or directory
Key (email)=(ann) already exists (SQLSTATE 23505)
Key (email)=* already exists (SQLSTATE 23505)
Get "https://shop/a": dial tcp: lookup shop on 127.0.0.53:53: no such host
Get *: dial tcp: lookup * on *: no such host
dial tcp [::1]:5432: i/o timeout; dial tcp redis:6379: connect: connection refused
dial tcp *: i/o timeout; dial tcp *: connect: connection refused
open settings: no such file or directory
open *: no such file or directory
Cannot read properties of undefined (reading 'id')
Cannot read properties of undefined (reading 'id')
getaddrinfo ENOTFOUND billing
getaddrinfo ENOTFOUND *
Request failed with status code 429
Request failed with status code 429
gateway returned 502 after the query returned 500 rows
gateway returned 502 after the query returned * rows
expected 200, got 502 and received 401, but got 404 items
expected *, got 502 and received 401, but got * items
exit status 3, output:|psql:a.sql:3: ERROR:  column "vat" does not exist|LINE 1: select vat from t|               ^
exit status 3, output: psql:*: ERROR: column "vat" does not exist
exit status 1, output:|pg_dump: error: connection to server at "db" (10.0.0.7), port 5432 failed: refused|\tIs it up?
exit status 1, output: pg_dump: error: connection to server at * (*), port * failed: refused
exit status 1, output:|pg_dump: error: query failed: ERROR:  canceled|pg_dump: detail: Query was: LOCK TABLE a
exit status 1, output: pg_dump: error: query failed: ERROR: canceled
exit status 6, the end of its output:|  0  0  0 --:--:--\rcurl: (6) Could not resolve host: intranet|cleaning up
exit status 6, output: curl: (6) Could not resolve host: *
exit status 22, output:|curl: (22) The requested URL returned error: 503
exit status 22, output: curl: (22) The requested URL returned error: 503
exit status 255, output:|ssh: connect to host vault port 22: Connection timed out|rsync error: unexplained (code 255)
exit status 255, output: ssh: connect to host * port *: Connection timed out
exit status 11, output:|rsync: [receiver] write failed on "/b/x": No space left on device (28)|rsync error: in IO
exit status 11, output: rsync: [receiver] write failed on *: No space left on device (*)
exit status 1, output:|10%\r90%\r\x1b[1;31mdisk full\x1b[0m at /mnt/ann|\x1b[0m
exit status 1, output: disk full at *
exit status 1, output:|ERROR: retrying|Traceback (most recent call last):|  File "a.py"|    f()|shop.OutOfStock: 'pen'
exit status 1, output: shop.OutOfStock: *
exit status 2, output:|panic: runtime error: index out of range [5]||goroutine 1 [running]:|main.main()|\t/a.go:8
exit status 2, output: panic: runtime error: index out of range [*]
exit status 1, output:|Error: connect ECONNREFUSED 10.0.0.1:80|    at f (net.js:1:2) {|  errno: -111|}||Node.js v20.1.0
exit status 1, output: Error: connect ECONNREFUSED *
exit status 127, output:|/bin/sh: 1: convert: not found
exit status 127, output: *: convert: not found
API error: {"error": {"code": 402, "message": "card 4242 declined", "user": "ann"}}
API error: {*: {"code": 402, "message": card * declined, *}}
exit status 1, output:|level=error msg="upload failed" err="open \\"my notes\\": denied" user=ann|level=info msg=bye
exit status 1, output: level=* msg=upload failed err=open *: denied user=*
<_InactiveRpcError of RPC that terminated with:|\tstatus = StatusCode.NOT_FOUND|\tdetails = "ann"|>
<_InactiveRpcError of RPC that terminated with: status = StatusCode.NOT_FOUND
exit status 2, output:|tar: /a: Cannot open: Permission denied|tar: Exiting with failure status due to previous errors
exit status 2, output: tar: *: Cannot open: Permission denied
connect ECONNREFUSED ::1:5432, [fe80::abcd:ef]:80 in Net::HTTP on Saturday, October 2
connect ECONNREFUSED *, * in Net::HTTP on *
Can't retry shop.mail[16defbee-c68d-48ba-923b-f014f87817aa] args:(2, None) kwargs:{'message': 'Hi Ann', 'cc': True}
Can't retry *[*] *
""".strip().split("\n")
_TASK = Task("default", "mail")


def test_the_pattern_has_the_cause_without_its_values() -> None:
    found = [group_of(_TASK, "E", error.replace("|", "\n")).pattern for error in _PATTERNS[::2]]
    assert [pair for pair in zip(found, _PATTERNS[1::2], strict=True) if pair[0] != pair[1]] == []


def test_the_id_follows_from_task_class_and_pattern() -> None:
    assert group_of(_TASK, "A", "row 1").id == group_of(_TASK, "A", "row 22").id
    others = [
        group_of(_TASK, "A", "row 1"),
        group_of(_TASK, "B", "row 1"),
        group_of(_TASK, "A", "line 1"),
        group_of(Task("default", "sms"), "A", "row 1"),
        group_of(Task("sales", "mail"), "A", "row 1"),
    ]
    assert len({group.id for group in others}) == len(others)


@pytest.mark.parametrize(
    ("command", "programs"),
    [
        ("PGPASSWORD=secret /usr/bin/pg_dump shop 2>/dev/null | gzip > /b/shop.gz", "pg_dump, gzip"),
        ("cd /srv && sudo -u app timeout 1h python3 -u manage.py migrate --fake", "python3 manage.py migrate"),
        ("flock -n /run/a.lock sh -c 'git -C /srv pull; ./deploy.sh now' # nightly", "git pull, ./deploy.sh"),
        ("echo 'a; b' >&2; exit 1", "exit"),
        ("psql <<END\nselect 1;\nEND", "psql"),
        ("A=1", ""),
    ],
    ids=range(6),
)
def test_a_command_is_named_by_its_programs(command: str, programs: str) -> None:
    assert programs_of(command) == programs
