/** Tests of sleeps, of the retry policies of steps, and of final errors, without a cluster. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as delay, setImmediate as nextTurn } from "node:timers/promises";
import { timestampFromMs, timestampMs } from "@bufbuild/protobuf/wkt";
import { Backoff, JournalMismatch, JournalOutcome, PermanentError, RetryAfter, Snooze } from "raftsched";
import { failureOf } from "../dist/cjs/failures.js";
import { awaitRaftschedHandler } from "../dist/cjs/flow/branches.js";
import { Flow } from "../dist/cjs/flow/flow.js";
import { testCluster } from "../dist/cjs/worker/test-cluster.js";
import { execution, gate } from "./flows.mjs";

const DAY_MS = 86_400_000;

const sleepsMs = (journal) =>
  journal.filter(({ deadline }) => deadline).map((entry) => timestampMs(entry.deadline) - timestampMs(entry.startTime));

/** Returns a step's function that throws these errors in turn, and then succeeds. It counts its calls in `tries`. */
function failing(...errors) {
  const work = () => (work.tries++ < errors.length ? Promise.reject(errors[work.tries - 1]) : "done");
  return Object.assign(work, { tries: 0 });
}
const down = (times) => failing(...Array.from({ length: times }, (_, at) => new RangeError(`down ${at + 1}`)));

/** Runs a handler with pauses that take time, and returns its result or the report of its failure. */
async function report(code, { journal = [], job, claimed = () => ({}), ...signals } = {}) {
  const { signal = new AbortController().signal, draining = new AbortController().signal } = signals;
  const cluster = testCluster({ keys: new Map(), journal }, false);
  const flow = new Flow({
    execution: { id: 1n, jobId: 1n, token: 1n, runIdempotencyKey: "1@0", job: { ...job }, signal, draining },
    cluster: { ...cluster, claim: async (request) => ({ ...(await cluster.claim(request)), ...claimed() }) },
    hasEntries: journal.length > 0,
    log: assert.fail,
    onRetry() {},
  });
  const step = (name, work, options = {}) => flow.steps.call(name, work, options);
  try {
    return await awaitRaftschedHandler(code({ step, sleep: (durationMs) => flow.sleep({ durationMs }) }));
  } catch (error) {
    return failureOf(await flow.onThrow(error));
  }
}

test("every sleep has an entry, which a later run must reach", async () => {
  const { run, journal } = execution();
  async function code(x) {
    for (const ms of [DAY_MS, 0, -1]) await x.sleep(ms);
    await x.sleepUntil(new Date(0));
    await x.sleepUntil(new Date(Date.now() + DAY_MS));
  }
  await run(code);
  await run(code);
  assert.deepEqual(
    sleepsMs(journal).map((ms) => Math.round(ms / DAY_MS)),
    [1, 0, 0, 0, 1],
  );
  await assert.rejects(
    run(() => {}),
    (error) => error instanceof JournalMismatch && /without reaching the sleep/.test(error.message),
  );
  await assert.rejects(
    run((x) =>
      code(x)
        .then(() => x.step("a", () => {}))
        .then(() => Promise.reject(new Snooze(7))),
    ),
    { delayMs: 7 },
  );
});

test("a sleep does not take the entry of another", async () => {
  const [hour, day, later] = [[3_600_000], [DAY_MS], [new Date(0)]];
  const named = (name, [ms]) => [ms, { name }];
  const code = (sleeps) => async (x) => {
    for (const [end, options] of sleeps)
      await (end instanceof Date ? x.sleepUntil(end, options) : x.sleep(end, options));
    return "awake";
  };
  for (const [first, second, expected] of [
    [[named("trial", day)], [named("trial", hour)], /awake/],
    [[day, day], [hour, day], /awake/],
    [[day, hour], [[5], [6]], /awake/],
    [[named("trial", day)], [named("grace", day)], /JournalMismatch.*"grace".*"trial"/],
    [[day], [later], /JournalMismatch.*until a time/],
    [[day], [hour, day], /JournalMismatch.*inserted sleep/],
  ]) {
    const { run } = execution();
    await run(code(first));
    assert.match(await run(code(second)).catch(String), expected);
  }
  const { run, journal } = execution();
  await run(code([day]));
  journal[0].sleep = undefined;
  assert.equal(await run(code([named("any", hour)])), "awake");
});

test("a step without a policy has its task's", async () => {
  for (const [options, tries] of [
    [{}, 10],
    [{ maxAttempts: 2 }, 2],
    [{ atMostOnce: true }, 1],
    [{ retry: { nonRetryableErrors: ["RangeError"] } }, 1],
  ]) {
    const work = down(20);
    const message = await execution(options).run((x) => x.step("a", work).catch(({ message }) => message));
    assert.deepEqual([message, work.tries], [`down ${tries}`, tries]);
  }
});

test("an error that replaces a last try's is permanent too, and counts as a last attempt", async () => {
  for (const [work, isLastAttempt] of [
    [down(9), true],
    [failing(new PermanentError("no")), false],
  ]) {
    const code = (x) => x.step("a", work, { maxAttempts: 1 }).catch(() => Promise.reject(new TypeError("own")));
    const { permanent, errorClass, errorBases } = await report(code);
    assert.deepEqual(
      [permanent, errorClass, errorBases.includes("raftsched.LastAttempt")],
      [true, "TypeError", isLastAttempt],
    );
  }
});

test("a try under an open circuit does not count, also in a later run", async () => {
  const [journal, work] = [[], failing(new Error("1"), new Error("2"), new Snooze(7), new Error("3"), new Error("4"))];
  const code = (x) => x.step("a", work, { maxAttempts: 2 });
  assert.equal((await report(code, { journal, claimed: () => ({ isSpared: true }) })).snooze, true);
  assert.match((await report(code, { journal })).error, /^StepFailed: 4 /);
});

test("a later run counts the tries in place, and waits for the rest of the pause", async () => {
  const [journal, work, drain] = [[], down(9), new AbortController()];
  const code = (x) =>
    Promise.all([
      x.step("a", work, { maxAttempts: 2, backoffMs: DAY_MS }),
      x.step("b", () => nextTurn().then(() => drain.abort())),
    ]);
  assert.equal((await report(code, { journal, draining: drain.signal })).errorClass, "raftsched.Shutdown");
  const endMs = Date.now() + 50;
  journal[0].endTime = timestampFromMs(endMs - DAY_MS);
  assert.match((await report(code, { journal })).error, /down 2/);
  assert.ok(Date.now() >= endMs - 2);
});

test("no try overtakes a compensation, in any run", async () => {
  const [journal, effects, ship, failed] = [[], [], down(1), gate()];
  const slow = () => failed.then(() => nextTurn()).then(() => effects.push("slow"));
  const code = (x) =>
    Promise.all([
      x.step("ship", ship, { backoffMs: DAY_MS }),
      x.step("slow", slow, { backoffMs: 0 }),
      x.step("pay", () => nextTurn().then(() => Promise.reject(new Error("declined"))), { maxAttempts: 1 }),
    ]).catch(async (error) => {
      failed.open();
      await x.step("undo", () => effects.push("undo"));
      throw error;
    });
  for (const run of [1, 2]) {
    const { error, permanent } = await report(code, { journal });
    assert.match(error, /declined.*is final/);
    assert.deepEqual([run, permanent, effects, ship.tries], [run, true, ["slow", "undo"], 1]);
  }
});

test("a handler that only waits for all its steps leaves them all their tries", async () => {
  const steps = (x) => [x.step("a", down(1), { maxAttempts: 1 }), x.step("b", down(2), { backoffMs: 5 })];
  const [a, b] = await report((x) => Promise.allSettled(steps(x)));
  assert.deepEqual([a.reason.message, b.value], ["down 1", "done"]);
});

test("a branch that goes on leaves the others their tries, and waits for them", async () => {
  const detached = (branches) => new Promise((done) => Promise.all(branches).then(() => done()));
  const inTurn = async ([ada, bob]) => [await bob, await ada];
  const asTheyEnd = (all) => Promise.race(all).then(() => Promise.all(all));
  for (const join of [(all) => Promise.all(all), (all) => Promise.allSettled(all), detached, inTurn, asTheyEnd]) {
    const [flaky, triesAtMail] = [down(2), []];
    await report((x) => {
      async function pay(name, card) {
        try {
          await x.step(`pay ${name}`, card, { backoffMs: 5 });
        } catch {
          await x.step(`mail ${name}`, () => triesAtMail.push(flaky.tries));
        }
      }
      return join([pay("ada", flaky), pay("bob", failing(new PermanentError("declined")))]);
    });
    assert.deepEqual(triesAtMail, [3]);
  }
});

test("a concurrent compensation ends the tries too", async () => {
  const hotel = down(1);
  const undone = await report(async (x) => {
    const undo = async (name) => await x.step(`cancel ${name}`, () => name);
    try {
      await Promise.all([x.step("hotel", hotel, { backoffMs: DAY_MS }), x.step("car", down(1), { maxAttempts: 1 })]);
    } catch {
      return await Promise.all(["hotel", "car"].map(undo));
    }
  });
  assert.deepEqual([undone, hotel.tries], [["hotel", "car"], 1]);
});

test("a wrong sleep or policy is a permanent error that names its field", async () => {
  const step = (options) => (x) => x.step("a", assert.fail, options);
  for (const [code, message, options] of [
    [(x) => x.sleep(366 * DAY_MS), /durationMs: .*a year/],
    [(x) => x.sleep("5"), /durationMs: must be a number/],
    [(x) => x.sleep(1, { name: "x".repeat(151) }), /sleep's name must have/],
    [(x) => x.sleep(NaN), /durationMs: must be a number/],
    [(x) => x.sleepUntil(Date.now()), /time: is not a valid Date/],
    [(x) => x.sleepUntil(new Date("soon")), /time: is not a valid Date/],
    [(x) => x.sleep(1), /atMostOnce/, { atMostOnce: true }],
    [(x) => x.step("a", () => x.sleep(1), { errors: [PermanentError] }), /not allowed during a step/],
    [step({ maxAttempts: -1 }), /maxAttempts: must be from 1/],
    [step({ maxAttempts: 0 }), /maxAttempts: must be at least 1/],
    [step({ maxAttempts: 1.5 }), /maxAttempts: must be a whole/],
    [step({ backoffMs: 31 * DAY_MS }), /initialBackoff: must be from 0/],
    [step({ retry: {}, maxAttempts: 1 }), /retry: give either/],
    [step({ retry: { attempts: 1 } }), /did you mean maxAttempts/],
    [step({ retry: { maxBackoff: 5 } }), /retry.maxBackoff: must be an object/],
    [step({ retry: { jitter: NaN } }), /retry.jitter/],
    [step({ retry: { backoff: Backoff.FIXED, multiplier: 3 } }), /retry.multiplier/],
  ]) {
    await assert.rejects(execution(options).run(code), (error) => {
      assert.match(error.message, message);
      return error instanceof PermanentError;
    });
  }
});

test("a policy sets the pauses, and the handler gets only the last error", async () => {
  const seconds = (count) => ({ seconds: BigInt(count) });
  for (const [retry, work, expected, outcome] of [
    [{ maxAttempts: 3 }, down(2), [1, 2], "done"],
    [{ maxAttempts: 3 }, down(9), [1, 2], "down 3"],
    [{ maxAttempts: 1 }, down(9), [], "down 1"],
    [{ maxAttempts: 5, multiplier: 3, maxBackoff: seconds(10) }, down(9), [1, 3, 9, 10], "down 5"],
    [{ initialBackoff: seconds(7_200) }, down(9), [7_200, 7_200], "down 3"],
    [{ maxAttempts: 4, backoff: Backoff.LINEAR }, down(9), [1, 2, 3], "down 4"],
    [{ backoff: Backoff.FIXED }, down(9), [1, 1], "down 3"],
    [{ maxAttempts: 9, maxElapsed: seconds(14) }, down(9), [1, 2, 4], "down 4"],
    [{ nonRetryableErrors: ["RangeError"] }, down(9), [], "down 1"],
    [{ maxAttempts: 3 }, failing(new Error(), new PermanentError("no")), [1], "no"],
    [{ maxAttempts: 2 }, failing(new RetryAfter(60_000), new RetryAfter(1, "busy")), [60], "busy"],
    [{ maxAttempts: 3 }, failing(Object.assign(new Error(), { ...Array(5_000).fill(1) }), undefined), [1, 2], "done"],
  ]) {
    const { run, journal } = execution();
    const code = (x) => x.step("a", work, { retry }).catch(({ message }) => x.step("b", () => message));
    assert.deepEqual([await run(code), await run(code), work.tries], [outcome, outcome, expected.length + 1]);
    assert.deepEqual(
      sleepsMs(journal),
      expected.map((count) => count * 1_000),
    );
  }
});

test("a policy that names neither attempts nor backoff gets those of a job's default", async () => {
  const { run, journal } = execution();
  await assert.rejects(run((x) => x.step("a", down(20), { retry: { nonRetryableErrors: ["Declined"] } })));
  const longest = [2, 8, 32, 128, 512, 600, 600, 600, 600].map((seconds) => seconds * 1_000);
  assert.deepEqual(
    sleepsMs(journal).map((ms, at) => ms >= longest[at] * 0.75 && ms <= longest[at]),
    longest.map(() => true),
  );
});

test("jitter only shortens a pause", async () => {
  const { run, journal } = execution();
  await run((x) => x.step("a", down(20), { retry: { maxAttempts: 21, backoff: Backoff.FIXED, jitter: 0.5 } }));
  assert.ok(sleepsMs(journal).every((ms) => ms >= 500 && ms <= 1_000) && new Set(sleepsMs(journal)).size > 1);
});

test("the journal decides about earlier tries, whatever the policy is now", async () => {
  for (const [first, later, expected] of [
    [{ maxAttempts: 2 }, { maxAttempts: 1 }, "done"],
    [{ maxAttempts: 1 }, { maxAttempts: 2 }, "fallback"],
  ]) {
    const [{ run }, work] = [execution(), down(1)];
    const code = (policy) => (x) => x.step("a", work, policy).catch(() => x.step("b", () => "fallback"));
    assert.deepEqual([await run(code(first)), await run(code(later))], [expected, expected]);
  }
});

test("a snooze uses no try and cannot be caught, and the tries count on in the next run", async () => {
  for (const [retry, ageMs, expected] of [
    [{ maxAttempts: 3 }, 0, "third"],
    [{ maxAttempts: 3, maxElapsed: { seconds: 60n } }, 60_000, "second"],
  ]) {
    const { run, journal } = execution();
    const work = failing(new Error("first"), new Snooze(7), new Error("second"), new Error("third"));
    const code = (x) => x.step("a", work, { retry }).catch(({ message }) => message);
    await assert.rejects(run(code), { delayMs: 7 });
    journal[0].startTime = timestampFromMs(Date.now() - ageMs);
    assert.equal(await run(code), expected);
  }
});

test("concurrent and at-most-once steps pause in place, and record every try", async () => {
  const policy = { maxAttempts: 3 };
  const card = (x) => x.step("a", down(9), policy).catch(({ message }) => message);
  for (const [code, options] of [
    [(x) => Promise.all([card(x), x.step("b", () => {})]).then(([message]) => message)],
    [card, { atMostOnce: true }],
  ]) {
    const { run, journal } = execution(options);
    assert.equal(await run(code), "down 3");
    assert.deepEqual(
      journal.filter(({ name }) => name !== "b").map(({ error }) => error.message),
      ["down 1", "down 2", "down 3"],
    );
  }
});

test("a step that pauses in place waits out a snooze, which uses no try", async () => {
  const work = failing(new Snooze(1), new Error(), new Snooze(1));
  const code = (x) => Promise.all([x.step("a", work, { maxAttempts: 2, backoffMs: 1 }), x.step("b", down(0))]);
  assert.deepEqual(await report(code), ["done", "done"]);
});

test("a stop, a drain and the end of the handler end a pause in place", async () => {
  for (const [option, errorClass] of [
    ["signal", "AbortError"],
    ["draining", "raftsched.Shutdown"],
    ["neither", "TypeError"],
  ]) {
    const [controller, journal, work] = [new AbortController(), [], down(1)];
    async function code(x) {
      const card = () => x.step("a", work, { backoffMs: 30 * DAY_MS });
      const other = async () => {
        await nextTurn();
        controller.abort();
        await nextTurn();
        if (option === "neither") throw new TypeError();
      };
      await Promise.all([card(), x.step("b", other)]);
    }
    const failure = await report(code, {
      journal,
      [option]: controller.signal,
    });
    assert.deepEqual([failure.errorClass, failure.permanent, work.tries], [errorClass, false, 1]);
    const outcomes = Object.fromEntries(journal.map(({ name, outcome }) => [name, JournalOutcome[outcome]]));
    assert.deepEqual([outcomes.a, outcomes.b], ["FAILED", option === "neither" ? "FAILED" : "DONE"]);
  }
});

test("a run that has failed begins no further try of a concurrent step", async () => {
  const work = down(2);
  const code = (x) => Promise.all([x.step("a", work, { backoffMs: DAY_MS }), x.step("b", down(1))]);
  assert.deepEqual([(await report(code)).permanent, work.tries], [false, 1]);
});

test("a run that starts at most once keeps trying during a drain", async () => {
  const options = { job: { atMostOnceGraceMs: 1n }, draining: AbortSignal.abort() };
  assert.equal(await report((x) => x.step("a", down(2), { backoffMs: 1 }), options), "done");
});

test("a failure is permanent if a retry would exceed a step's policy, or only repeat a stored error", async () => {
  const policy = { maxAttempts: 2, backoffMs: 0 };
  const card = (x, options) => x.step("card", down(9), options);
  const undo = (x, work = down(0)) => x.step("undo", work);
  const wrap = (cause) => Promise.reject(new RangeError("wrapped", { cause }));
  for (const [name, code, expected] of [
    ["no policy", (x) => card(x), false],
    ["last try", (x) => card(x, policy), true],
    ["wrapped last try", (x) => card(x, policy).catch(wrap), true],
    ["concurrent last try", (x) => Promise.all([card(x, policy), undo(x)]), true],
    ["concurrent, then undone", (x) => Promise.all([card(x), x.step("b", down(0))]).finally(() => undo(x)), false],
    ["undone", (x) => card(x).finally(() => undo(x)), true],
    [
      "undone and wrapped",
      (x) =>
        card(x)
          .finally(() => undo(x))
          .catch(wrap),
      true,
    ],
    ["undone last try", (x) => card(x, policy).finally(() => undo(x)), true],
    ["failed compensation", (x) => card(x, policy).finally(() => undo(x, down(1))), false],
    ["failed fallback", (x) => card(x).catch((error) => undo(x, down(1)).catch(() => wrap(error))), false],
    [
      "own error",
      (x) =>
        card(x)
          .catch(() => undo(x))
          .then(() => wrap()),
      false,
    ],
  ]) {
    const { permanent, errorClass } = await report(code);
    assert.deepEqual([permanent, errorClass], [expected, "RangeError"], name);
  }
});

test("a last try's error is permanent in a later run too", async () => {
  const [journal, work, undo] = [[], down(9), down(1)];
  const code = (x) => x.step("card", work, { maxAttempts: 1 }).finally(() => x.step("undo", undo));
  assert.equal((await report(code, { journal })).permanent, false);
  assert.deepEqual([(await report(code, { journal })).permanent, work.tries], [true, 1]);
});

test("a test gets the handler's own error, and the log says why it is final", async () => {
  const { run, lines } = execution();
  const code = (x) => x.step("card", down(10), { errors: [RangeError] }).finally(() => x.step("undo", () => {}));
  await assert.rejects(run(code), new RangeError("down 10"));
  assert.match(lines.join(), /RangeError: down 10 \(the error of the step "card" is final/);
  assert.match(lines[0], /try 1 of 10 .* If the handler expects RangeError, list it in retry.nonRetryableErrors/);
});

test("a compensation follows the further steps of the branches that were left behind, in any run", async () => {
  const inBranch = async (saga) => (await Promise.allSettled([saga()]))[0].value;
  const untraceable = (branch) => new Promise((done, fail) => branch.then((value) => done(value), fail));
  for (const [around, wrap] of [
    [(saga) => saga(), (branch) => branch],
    [inBranch, (branch) => branch],
    [(saga) => saga(), untraceable],
  ]) {
    const [journal, effects] = [[], []];
    const code = (x) => {
      const step = (name, ms = 0) => x.step(name, () => delay(ms).then(() => effects.push(name)));
      const branch = async () => [await step("a", 20), await step("b", 20), await step("c", 20)];
      return around(async () => {
        try {
          await Promise.all([wrap(branch()), x.step("car", down(1), { maxAttempts: 1 })]);
        } catch {
          return await step("undo");
        }
      });
    };
    for (const _ of ["first run", "later run"]) {
      assert.deepEqual([await report(code, { journal }), effects], [4, ["a", "b", "c", "undo"]]);
    }
  }
});

test("a branch that comes to a step after the compensation has begun fails the flow", async () => {
  const [effects, undoing, late] = [[], gate(), gate()];
  const { error, permanent } = await report(async (x) => {
    async function branch() {
      await undoing;
      await x.step("book", () => effects.push("book")).finally(late.open);
    }
    try {
      await Promise.all([branch(), x.step("car", down(1), { maxAttempts: 1 })]);
    } catch (error) {
      await x.step("undo", () => undoing.open() ?? late);
      throw error;
    }
  });
  assert.deepEqual([effects, permanent], [[], true]);
  assert.match(error, /"book" could overtake a compensation/);
});

test("a step's error does not make the handler wait for a loop of steps in the background", async () => {
  const result = await report(async (x) => {
    let isDone = false;
    const polling = (async () => {
      for (let round = 0; !isDone; round++) await x.step(`poll ${round}`, () => delay(1));
    })();
    try {
      await x.step("card", down(1), { maxAttempts: 1 });
    } catch {
      isDone = await x.step("invoice", () => true);
    }
    await polling;
    return isDone;
  });
  assert.equal(result, true);
});

test("branches that begin after a compensation may run in the background", async () => {
  const result = await report(async (x) => {
    const branch = async (name) => [await x.step(`${name} 1`, () => delay(1)), await x.step(`${name} 2`, () => name)];
    try {
      await Promise.all([x.step("car", down(1), { maxAttempts: 1 })]);
    } catch {
      await x.step("undo", () => {});
    }
    const [slow, background] = [gate(), Promise.all([branch("a").finally(() => slow.open())])];
    await slow;
    return (await background)[0][1];
  });
  assert.equal(result, "a");
});
