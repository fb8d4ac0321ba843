/** Tests of the comparison with the journal, and of steps in the test harness. */

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { test } from "node:test";
import { setTimeout as delay, setImmediate as nextTurn } from "node:timers/promises";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import {
  Client,
  JournalMismatch,
  JournalOutcome,
  json,
  PermanentError,
  RetryAfter,
  Snooze,
  StepFailed,
  JournalEntryType as Type,
  task,
  Worker,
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
  for (const [original, listed, expected] of [
    [new Declined("a"), [], StepFailed],
    [new TypeError("a"), [], StepFailed],
    [new RetryAfter(7, "a"), [], StepFailed],
    [new Expired("a"), [Declined], Declined],
    [new Expired("a"), [Declined, Expired], Expired],
    [new DOMException("a", "TimeoutError"), [DOMException], DOMException],
  ]) {
    const error = rebuildError(storeError(original), listed);
    assert.deepEqual([error.constructor, error.message, error.code], [expected, "a", original.code]);
    assert.deepEqual({ ...failureOf(error), error: "" }, { ...failureOf(original), error: "" });
  }
  const foreign = { errorClass: "shop.Declined", message: "a", details: Buffer.from("[]") };
  assert.equal(String(rebuildError(foreign, [])), "shop.Declined: a");
});

test("a stored error keeps its cause and its data, but no credentials, within the limits", () => {
  const response = { status: 503, headers: { a: "hidden" }, accessToken: "hidden", body: "x".repeat(20_000), id: 1n };
  const original = Object.assign(new Error("€".repeat(2_000), { cause: new Declined("inner") }), { response });
  Object.assign(original, { self: original, url: `rst_${"a".repeat(32)}`, rows: Array(5_000).fill("row") });
  const error = rebuildError(storeError(original), [Declined]);
  assert.deepEqual({ ...error }, { response: { status: 503 }, url: "***" });
  assert.deepEqual([error.message, error.cause.constructor, error.cause.code], ["€".repeat(1_365), Declined, 402]);
});

test("a caught error takes the same branch in every run", async () => {
  for (const [errors, expected] of [
    [[], "StepFailed"],
    [[Declined], "Declined"],
  ]) {
    const { run } = execution();
    for (const charge of [decline, () => "charged"]) {
      const pay = (x) =>
        x.step("card", charge, { errors }).catch(({ constructor: { name } }) => x.step(name, () => name));
      assert.equal(await run(pay), expected);
    }
  }
});

test("an error that is thrown again after a cleanup step is final", async () => {
  const { run } = execution();
  const pay = (charge) => run((x) => x.step("card", charge).finally(() => x.step("log", () => {})));
  for (const charge of [decline, () => "charged"]) await assert.rejects(pay(charge), /no funds/);
});

test("a step inside a step is refused, even if the handler catches that", async () => {
  const code = (x) => x.step("outer", () => x.step("inner", assert.fail)).catch(String);
  await assert.rejects(execution().run(code), /"inner" cannot be called inside another step/);
});

test("a run that leaves its journal fails, unless it says so", async () => {
  const old = execution();
  await old.run((x) => x.step("old", () => "old"));
  await assert.rejects(
    old.run((x) => x.step("new", assert.fail).catch(String)),
    /"new" without reaching the step "old"/,
  );
  await assert.rejects(
    old.run(() => 1),
    JournalMismatch,
  );
  assert.equal(await old.run((x) => x.endEarly(1)), 1);

  const changed = async (x) => ((await x.patched("v2")) ? x.step("new", () => "new") : x.step("old", assert.fail));
  const fresh = execution();
  assert.deepEqual([await old.run(changed), await fresh.run(changed), await fresh.run(changed)], ["old", "new", "new"]);
  await assert.rejects(
    fresh.run((x) => x.step("old", assert.fail)),
    { delayMs: 5_000 },
  );
});

test("a result that cannot be stored or decoded is not mistaken for the step's failure", async () => {
  for (const [value, decode] of [[1n], [new Map()], ["x".repeat(1 << 20)], [1, json(assert.fail)]]) {
    const { run } = execution();
    let effects = 0;
    const code = (x) => x.step("a", () => ++effects && value, decode).catch(() => "fallback");
    for (const attempt of [1, 2]) await assert.rejects(run(code, { attempt }), PermanentError);
    assert.equal(effects, 1);
  }
});

test("a race has the same winner in a later run", async () => {
  const { run } = execution();
  const race = (x) => Promise.race([x.step("slow", () => nextTurn("slow")), x.step("fast", () => "fast")]);
  assert.deepEqual([await run(race), await run(race)], ["fast", "fast"]);
});

test("a later run repeats the order of the outcomes, whatever the timestamps and the order of the calls", async () => {
  const { run, journal } = execution();
  const code = (delayMs) => async (x) => {
    const order = [];
    const note = (name, work) => x.step(name, work).then(() => order.push(name));
    await Promise.all([note("slow", () => delay(20)), delay(delayMs).then(() => note("fast", () => {}))]);
    return order;
  };
  assert.deepEqual(await run(code(0)), ["fast", "slow"]);
  for (const entry of journal) entry.endTime = timestampFromMs(0);
  assert.deepEqual(await run(code(40)), ["fast", "slow"]);
});

test("each step has its own key, in all its tries", async () => {
  const keys = [];
  const outside = await execution().run(async (x) => {
    const note = () => nextTurn().then(() => keys.push(x.idempotencyKey));
    await x.step("a", async () => (await note()) > 1 || Promise.reject(new Error("down")));
    const dedup = (name) =>
      x.step(name, () => x.dedup(json(), () => note().then(() => `${name} ${x.runIdempotencyKey}`)));
    return [...(await Promise.all([dedup("b"), dedup("c")])), x.idempotencyKey];
  });
  assert.deepEqual(outside, ["b 1@0", "c 1@0", "1@0"]);
  assert.deepEqual([keys[0], new Set([...keys, "1@0"]).size], [keys[1], 4]);
});

test("a job that is sent between steps is sent once, or the flow is refused", async () => {
  const mail = task("mail");
  const send = (x, options) => x.client.send(mail, undefined, options);
  const refusal = /sends "mail" outside a step.*execution.step/;
  let tries = 0;
  for (const [code, expected, sends, earlier] of [
    [(x) => send(x).then(() => x.step("a", () => tries++ || Promise.reject(new Error("down")))), /^1$/, 1],
    [(x) => x.sleep(1).then(() => send(x)), /sent/, 1],
    [(x) => x.step("a", () => send(x)).then(() => x.sleep(1)), /undefined/, 1],
    [(x) => x.dedup(json(), () => send(x)).then(() => x.sleep(1)), /undefined/, 1],
    [(x) => send(x, { requestId: "a" }).then(() => x.sleep(1)), /undefined/, 1],
    [(x) => send(x).then(() => x.sleep(1).catch(String)), refusal, 1],
    [(x) => x.client.createMany([{ handler: "mail" }]).then(() => x.sleep(1)), refusal, 1],
    [(x) => send(x).catch(String), refusal, 0, (x) => x.sleep(1)],
  ]) {
    const { run } = execution();
    let count = 0;
    const sent = async () => ++count && "sent";
    if (earlier) await run(earlier);
    assert.match(await run(code, { client: { send: sent, createMany: sent } }).then(String, String), expected);
    assert.equal(count, sends);
  }
});

test("a send with the application's own client is not repeated either", async () => {
  const mail = task("mail");
  for (const send of [
    (client, options) => client.send(mail, 1, options),
    (client, options) => client.sendMany(mail, [1], options),
    (client, options) => client.createWorkflow([{ name: "a", handler: "mail" }], options),
  ]) {
    const [{ run }, client] = [execution(), new Client()];
    client.call = () => Promise.reject(new Error("sent"));
    await assert.rejects(
      run((x) => x.step("a", () => send(client), { maxAttempts: 1 }).finally(() => x.sleep(1))),
      /sent/,
    );
    await assert.rejects(
      run(() => send(client, { requestId: "a" })),
      /sent/,
    );
    await assert.rejects(
      run(() => send(client)),
      /sends "mail" outside a step/,
    );
    client.close();
  }
});

test("middleware may send around each run", async () => {
  const [flow, journal, sent] = [task("flow"), [], []];
  const client = { create: async (handler) => sent.push(handler) };
  const run = (code) =>
    new Worker()
      .use((x, next) => x.client.create("before").then(() => next().finally(() => x.client.create("after"))))
      .handle(flow, (_, x) => code(x))
      .test(flow, null, { journal, client });
  await run((x) => x.sleep(1));
  await assert.rejects(
    run((x) => x.client.create("mail")),
    /sends "mail" outside a step/,
  );
  assert.deepEqual(sent, ["before", "after", "before", "after"]);
});

test("the end of a run is no unhandled rejection of a send or step that nobody awaits", async () => {
  const client = new Client();
  for (const send of [() => client.send(task("mail"), 1), (x) => x.client.create("mail")]) {
    const { run } = execution();
    await run((x) => x.sleep(1));
    const code = (x) => void send(x) ?? x.sleep(1);
    await assert.rejects(run(code, { client }), /sends "mail" outside a step/);
    await nextTurn();
  }
  client.close();

  const inTurn = async (x) => {
    const [a, b] = ["a", "b"].map((name) => x.step(name, assert.fail));
    return [await a, await b];
  };
  await assert.rejects(execution().run(inTurn, { draining: AbortSignal.abort() }), Snooze);
  await nextTurn();
});

test("a value that JSON would change is refused, with its path", async () => {
  const returning = (value) => execution().run((x) => x.step("a", () => ({ rows: [value] })));
  const error = Object.assign(new Error(), { code: 1 });
  for (const value of [new Map([[1, 2]]), new Set(), NaN, -Infinity, /a/, new Date(NaN), new Int32Array(1), error]) {
    await assert.rejects(returning(value), /value\.rows\[0\] is .*JSON cannot hold/);
  }
  class Money {
    #cents = 5;
    get cents() {
      return this.#cents;
    }
  }
  await assert.rejects(returning(new Money()), /value\.rows\[0\] is a Money without public fields/);
  class Price extends Money {
    currency = "EUR";
  }
  await assert.rejects(returning(new Price()), /value\.rows\[0\] is a Price with private fields/);
  class Row {
    id = 1;
    #twice() {
      return 2 * this.id;
    }
    label() {
      return `#row ${this.#twice()}`;
    }
  }
  const kept = [new Row(), {}, null, new Date(0), Uint8Array.of(1), Object.assign(new Map(), { toJSON: () => 2 })];
  assert.deepEqual(await returning(kept), { rows: [[{ id: 1 }, {}, null, "1970-01-01T00:00:00.000Z", "AQ==", 2]] });
});

test("a failure in Promise.all is replayed, and the other steps are not", async () => {
  const { run } = execution();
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

test("a draining run finishes its steps, and then hands over", async () => {
  const [{ run, journal }, drain, drained] = [execution(), new AbortController(), gate()];
  async function early() {
    drain.abort();
    await nextTurn();
    drained.open();
  }
  const code = (x) =>
    Promise.all([x.step("early", early), drained.then(() => nextTurn()).then(() => x.step("late", assert.fail))]);
  await assert.rejects(run(code, { draining: drain.signal }), { name: "raftsched.Shutdown" });
  assert.deepEqual(
    journal.map(({ name, outcome }) => outcome === JournalOutcome.DONE && name),
    ["early"],
  );
});

test("a stopped run records no error, and begins no step", async () => {
  const { run, journal } = execution();
  const stop = new AbortController();
  const code = (x) => x.step("a", () => stop.abort() ?? decline()).catch(() => x.step("b", assert.fail));
  await assert.rejects(run(code, { signal: stop.signal }), { name: "AbortError" });
  assert.deepEqual(
    journal.map(({ outcome }) => outcome),
    [JournalOutcome.PENDING],
  );
});

test("a remembered error keeps its listed class, or the flow fails before it takes another branch", async () => {
  const named = (name) => Object.defineProperty(class extends PermanentError {}, "name", { value: name });
  const pay = (errors, Thrown) => async (x) => {
    const error = await x.step("card", () => Promise.reject(new Thrown()), { errors }).catch((error) => error);
    await x.sleep(1);
    return errors.findIndex((one) => error instanceof one);
  };
  for (const [before, after, expected] of [
    [["Declined"], ["Expired", "Declined"], 1],
    [["e", "t"], ["e", "t", "n"], 0],
    [["e"], ["t"]],
    [
      ["e", "t"],
      ["t", "e"],
    ],
    [["Declined"], ["e"]],
  ]) {
    const [{ run }, errors] = [execution(), before.map(named)];
    assert.equal(await run(pay(errors, errors[0])), 0);
    const later = run(pay(after.map(named)));
    if (expected === undefined) await assert.rejects(later, JournalMismatch);
    else assert.equal(await later, expected);
  }
  // A minifier gives the classes of different modules the same name.
  const twins = ["e", "e"].map(named);
  assert.equal(await execution().run(pay(twins, twins[1])), 1);
  assert.equal(await execution().run(pay([twins[0]], twins[1])), -1);
});

test("a refused send in a listener that nobody awaits does not end the process, unlike other rejections", () => {
  const program = (other) => `
    import { Client } from "raftsched";
    import { execution } from "./test/flows.mjs";
    const [{ run }, client] = [execution(), new Client()];
    const listener = async () => { try { await client.create("mail"); } finally { ${other} } };
    await run((x) => x.sleep(1));
    const error = await run((x) => void listener() ?? x.sleep(1)).catch((error) => error);
    client.close();
    setTimeout(() => console.log(error.message), 1);`;
  const options = { cwd: new URL("..", import.meta.url), encoding: "utf8" };
  const start = (other) => spawnSync(process.execPath, ["--input-type=module", "-e", program(other)], options);
  assert.match(start("").stdout, /sends "mail" outside a step/);
  const { status, stderr } = start("Promise.reject(new RangeError());");
  assert.deepEqual([status, /^RangeError/m.test(stderr)], [1, true]);
});
