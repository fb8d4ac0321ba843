/** Tests of the comparison with the journal, and of steps in the test harness. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import {
  JournalMismatch,
  JournalOutcome,
  json,
  PermanentError,
  RetryAfter,
  Snooze,
  StepFailed,
  JournalEntryType as Type,
} from "raftsched";
import { failureOf } from "../dist/cjs/failures.js";
import { identityOf, Journal } from "../dist/cjs/flow/journal.js";
import { rebuildError, storeError } from "../dist/cjs/flow/step-errors.js";
import { execution, gate } from "./flows.mjs";

const words = (text) => text.match(/\S+/g) ?? [];
/** A letter is a step, but `w` is a wait and `p` a patch. */
const callOf = ([name]) => ({ type: { w: Type.WAIT, p: Type.PATCH }[name] ?? Type.STEP, name });

/** After an entry's letter, `?` means unsettled, `!` a handled failure, `&` concurrent, and `^` nested. */
function journalOf(entries, reached) {
  const journal = new Journal(
    words(entries).map((word, position) => ({
      ...callOf(word),
      position,
      outcome: /[?!]/.test(word) ? JournalOutcome.FAILED : JournalOutcome.DONE,
      handled: word.includes("!"),
      concurrent: word.includes("&"),
      nested: word.includes("^"),
      startTime: timestampFromMs(0),
    })),
  );
  for (const word of words(reached)) journal.onRecorded(journal.reach(callOf(word)));
  return journal;
}

test("a call must not skip a required entry", () => {
  for (const [entries, reached, next, skipped] of [
    ["", "", "x"],
    ["a b", "b a", "x"],
    ["a b", "a", "x", "b"],
    ["a b", "b", "x", "a"],
    ["a!", "", "x", "a"],
    ["w?", "", "x", "w"],
    ["a? b& p", "", "x"],
    ["a? b", "", "a"],
    ["a w?", "", "w", "a"],
  ]) {
    const journal = journalOf(entries, reached);
    assert.equal(journal.skippedBefore(journal.reach(callOf(next)))?.name, skipped, `${entries} / ${reached}`);
  }
});

test("a return must come at the end of the journal", () => {
  for (const [entries, reached, skipped] of [
    ["", ""],
    ["p", ""],
    ["a p", "a"],
    ["a w", "", "a"],
    ["a b?", "a", "b"],
    ["a b? p", "a", "b"],
    ["a b?", "a x"],
    ["a& b&^ c&^", "a"],
    ["a& b& c&", "a", "b"],
    ["a b&? c&?", "a", "c"],
    ["a& b c&", "a b", "c"],
  ]) {
    assert.equal(journalOf(entries, reached).skippedByReturn()?.name, skipped, `${entries} / ${reached}`);
  }
});

test("only a recent patch that the run has passed over suggests old code", () => {
  for (const [entries, reached, nowMs, expected] of [
    ["p a", "", 3_599_999, true],
    ["p a", "", 3_600_000, false],
    ["p a", "p", 0, false],
    ["a p", "", 0, false],
  ]) {
    const journal = journalOf(entries, reached);
    assert.equal(journal.hasMissedRecentPatch(journal.skippedBefore(), nowMs), expected, `${entries} / ${reached}`);
  }
});

test("waits differ in each field of their identity", () => {
  const waits = [
    {},
    { repeat: 1 },
    { throughSpawn: 1 },
    { failFast: true },
    { signals: ["a", "b"] },
    { signals: ["a,b"] },
  ];
  assert.equal(new Set(waits.map((wait) => identityOf({ type: Type.WAIT, ...wait }))).size, waits.length);
});

class Declined extends PermanentError {
  code = 402;
}
class Expired extends Declined {}
const decline = () => Promise.reject(new Declined("no funds"));

test("a rebuilt error has the best class that its handler may rely on, and is retried like the original", () => {
  for (const [original, listed, strict, expected] of [
    [new Declined("a"), [], true, StepFailed],
    [new TypeError("a"), [], true, StepFailed],
    [new RetryAfter(7, "a"), [], true, StepFailed],
    [new Expired("a"), [Declined], true, Declined],
    [new Expired("a"), [Declined, Expired], true, Expired],
    [new Expired("a"), [], false, Expired],
    [new DOMException("a", "TimeoutError"), [], false, DOMException],
  ]) {
    const { error } = rebuildError(storeError(original), listed, strict);
    assert.deepEqual([error.constructor, error.message, error.code], [expected, "a", original.code]);
    assert.deepEqual({ ...failureOf(error), error: "" }, { ...failureOf(original), error: "" });
  }
  for (const value of ["text", null, undefined, { code: 1 }]) {
    assert.deepEqual(rebuildError(storeError(value), [], false).error, value);
  }
  const foreign = { errorClass: "shop.Declined", message: "a", details: Buffer.from("[]") };
  assert.equal(String(rebuildError(foreign, [], false).error), "shop.Declined: a");
});

test("a stored error keeps its cause and its data, but no credentials, within the limits", () => {
  const response = { status: 503, headers: { a: "hidden" }, accessToken: "hidden", body: "x".repeat(20_000), id: 1n };
  const original = Object.assign(new Error("€".repeat(2_000), { cause: new Declined("inner") }), { response });
  Object.assign(original, { self: original, url: `rst_${"a".repeat(32)}`, rows: Array(5_000).fill("row") });
  const { error } = rebuildError(storeError(original), [Declined], true);
  assert.deepEqual({ ...error }, { response: { status: 503 }, url: "***" });
  assert.deepEqual([error.message, error.cause.constructor, error.cause.code], ["€".repeat(1_365), Declined, 402]);
});

test("a caught error takes the same branch in every run", async () => {
  for (const [strict, errors, expected] of [
    [true, [], "StepFailed"],
    [true, [Declined], "Declined"],
    [false, [], "Declined"],
  ]) {
    const { run } = execution(strict);
    for (const charge of [decline, () => "charged"]) {
      const pay = (x) =>
        x.step("card", charge, { errors }).catch(({ constructor: { name } }) => x.step(name, () => name));
      assert.equal(await run(pay), expected);
    }
  }
});

test("a lost class costs a handler that is not strict no attempt", async () => {
  for (const [failures, expected] of [
    [1, ["charged", "charged"]],
    [Infinity, [Snooze, "invoiced"]],
  ]) {
    const { run, journal } = execution(false);
    let tries = 0;
    const ifDeclined = (next) => (error) => (error instanceof Declined ? next() : Promise.reject(error));
    function pay(x) {
      const charge = () => x.step("card", () => (tries++ < failures ? decline() : "charged"));
      return charge()
        .catch(ifDeclined(charge))
        .catch(ifDeclined(() => x.step("invoice", () => "invoiced")));
    }
    await run(pay);
    // This process has never seen a class of this name.
    for (const { error } of journal) {
      if (error) error.details = Buffer.from(String(error.details).replaceAll("Declined", "Unseen"));
    }
    for (const outcome of expected) assert.equal(await run(pay).catch((error) => error.constructor), outcome);
  }
});

test("an error that is thrown again after a cleanup step is final only for a strict handler", async () => {
  for (const [strict, expected] of [
    [true, "no funds"],
    [false, "charged"],
  ]) {
    const { run } = execution(strict);
    const pay = (charge) => run((x) => x.step("card", charge).finally(() => x.step("log", () => {})));
    await assert.rejects(pay(decline), /no funds/);
    assert.equal(await pay(() => "charged").catch(({ message }) => message), expected);
  }
});

test("a run that leaves its journal fails or warns, unless it says so", async () => {
  const [strict, lenient] = [execution(true), execution(false)];
  for (const { run } of [strict, lenient]) await run((x) => x.step("old", () => "old"));
  await assert.rejects(
    strict.run((x) => x.step("new", assert.fail).catch(String)),
    /"new" without reaching the step "old"/,
  );
  await assert.rejects(
    strict.run(() => 1),
    JournalMismatch,
  );
  assert.equal(await strict.run((x) => x.endEarly(1)), 1);
  assert.deepEqual([await lenient.run((x) => x.step("new", () => 1)), lenient.lines.length], [1, 1]);

  const changed = async (x) => ((await x.patched("v2")) ? x.step("new", () => "new") : x.step("old", assert.fail));
  const fresh = execution(true);
  assert.deepEqual(
    [await strict.run(changed), await fresh.run(changed), await fresh.run(changed)],
    ["old", "new", "new"],
  );
  await assert.rejects(
    fresh.run((x) => x.step("old", assert.fail)),
    { delayMs: 5_000 },
  );
});

test("a result that cannot be stored or decoded is not mistaken for the step's failure", async () => {
  for (const [value, decode] of [[1n], ["x".repeat(1 << 20)], [1, json(assert.fail)]]) {
    const { run } = execution(false);
    let effects = 0;
    const code = (x) => x.step("a", () => ++effects && value, decode).catch(() => "fallback");
    for (const attempt of [1, 2]) await assert.rejects(run(code, { attempt }), PermanentError);
    assert.equal(effects, 1);
  }
});

test("a race has the same winner in a later run", async () => {
  const { run } = execution(true);
  const race = (x) => Promise.race([x.step("slow", () => nextTurn("slow")), x.step("fast", () => "fast")]);
  assert.deepEqual([await run(race), await run(race)], ["fast", "fast"]);
});

test("a failure in Promise.all is retried, and the other steps are not", async () => {
  const { run } = execution(true);
  const effects = [];
  const all = (charge) => (x) =>
    Promise.all([
      x.step("card", charge),
      x
        .step("other", () => nextTurn().then(() => effects.push("other")))
        .then(() => x.step("next", () => effects.push("next"))),
    ]);
  await assert.rejects(run(all(decline)), StepFailed);
  assert.deepEqual(effects, ["other"]);
  assert.deepEqual(await run(all(() => "charged")), ["charged", 2]);
});

test("a handler that is not strict can abandon a step that hangs", async () => {
  assert.equal(await execution(false).run((x) => Promise.race([x.step("hangs", gate), nextTurn("late")])), "late");
});

test("a draining run finishes its steps with their inner steps, and then hands over", async () => {
  const { run, journal } = execution(false);
  const [drain, drained, begun, refused] = [new AbortController(), gate(), gate(), gate()];
  async function first(x) {
    await x.step("early", async () => {
      drain.abort();
      drained.open();
      await begun;
      await x.step("in early", () => {});
    });
    void nextTurn().then(refused.open);
    await x.step("refused", assert.fail).catch(String);
  }
  async function second(x) {
    await drained;
    await x.step("overlapping", async () => {
      begun.open();
      await refused;
      await x.step("in overlapping", () => {});
    });
  }
  await assert.rejects(
    run((x) => Promise.all([first(x), second(x)]), { draining: drain.signal }),
    { name: "raftsched.Shutdown" },
  );
  assert.deepEqual(
    journal.map(({ name, outcome }) => outcome === JournalOutcome.DONE && name),
    ["early", "overlapping", "in early", "in overlapping"],
  );
});

test("a stopped run records no error, and begins no step", async () => {
  const { run, journal } = execution(true);
  const stop = new AbortController();
  const code = (x) => x.step("a", () => stop.abort() ?? decline()).catch(() => x.step("b", assert.fail));
  await assert.rejects(run(code, { signal: stop.signal }), { name: "AbortError" });
  assert.deepEqual(
    journal.map(({ outcome }) => outcome),
    [JournalOutcome.PENDING],
  );
});
