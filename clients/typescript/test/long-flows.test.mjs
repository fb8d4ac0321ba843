/** Cleanups and rounds in the test harness. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { PermanentError, Suspended, task, text, Worker } from "raftsched";
import { execution } from "./flows.mjs";

const refund = task("refund");

test("a test sees the cleanups that are named", async () => {
  const [{ journal, run }, cleanups] = [execution(), new Map()];
  const name = (e) => e.onCancel("refund", refund, { order: 7 });
  await run(name, { cleanups });
  assert.deepEqual(JSON.parse(Buffer.from(cleanups.get("refund").payload)), { order: 7 });
  await run((e) => name(e).then(() => e.onCancel("refund", null)), { cleanups });
  assert.deepEqual([cleanups.size, journal.map(({ handler }) => handler)], [0, ["refund", ""]]);
});

test("no step follows a cleanup that has failed or is not awaited", async () => {
  const mistakes = [
    (e) => e.onCancel("", refund, 7).catch(() => {}),
    (e) => e.onCancel("refund").catch(() => {}),
    (e) => e.onCancel("refund", refund, 7, { colour: "red" }).catch(() => {}),
    (e) => void e.onCancel("refund", refund, 7),
  ];
  for (const mistake of mistakes) {
    const effects = [];
    const code = async (e) => {
      const calling = mistake(e);
      if (calling) await calling;
      await e.step("charge", () => effects.push("charged"));
    };
    await assert.rejects(execution().run(code), PermanentError);
    assert.deepEqual(effects, []);
  }
});

test("a test runs one round after another", async () => {
  const [follow, seenKeys, payloads] = [task("follow"), new Set(), [{ cursor: 0 }]];
  const worker = new Worker().handle(follow, async ({ cursor }, e) => {
    seenKeys.add(e.idempotencyKey);
    await e.step("fetch", () => void seenKeys.add(e.idempotencyKey));
    return cursor === 2 ? "done" : e.continueAsNew(follow, { cursor: cursor + 1 });
  });
  const options = { journal: [], keys: new Map(), onContinue: (payload) => payloads.push(payload) };
  await assert.rejects(worker.test(follow, payloads.at(-1), options), Suspended);
  await assert.rejects(worker.test(follow, payloads.at(-1), options), Suspended);
  assert.equal(await worker.test(follow, payloads.at(-1), options), "done");
  assert.deepEqual([seenKeys.size, options.journal.length], [6, 1]);
});

test("the text of a round follows the content type of its job", async () => {
  const [sentAsJson, asText, payloads] = [task("follow"), task("follow", { payload: text }), []];
  const worker = new Worker().handle(asText, (_, e) => e.continueAsNew(asText, '"quoted"'));
  await assert.rejects(worker.test(sentAsJson, "first", { onContinue: (next) => payloads.push(next) }), Suspended);
  assert.deepEqual(payloads, ['"quoted"']);
});
