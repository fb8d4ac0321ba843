/** Tests of a handler's output that need no cluster. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { task, Worker } from "raftsched";
import { registerToken } from "../dist/cjs/masking.js";
import { AckBuffer } from "../dist/cjs/session/ack-buffer.js";
import { nowMs } from "../dist/cjs/session/clock.js";
import { OutputBuffer } from "../dist/cjs/session/output-buffer.js";
import { Outputs } from "../dist/cjs/session/outputs.js";
import { Attempt } from "../dist/cjs/worker/attempt.js";
import { OutputWriter } from "../dist/cjs/worker/output-writer.js";

/** Returns the buffer of a new lease, whose id and serial number are equal. */
function open(outputs, id) {
  const received = { kind: () => ({}) };
  const states = { startedMs: [Date.now() - 3_600_000 + 1_000 * id], resultSize: () => 0 };
  const buffer = new OutputBuffer();
  buffer.reset(id);
  outputs.onFirstWrite({ serial: id, key: id, index: 0, batch: { token: 1n, received, states } }, buffer);
  return buffer;
}

test("output does not depend on where writes end", () => {
  registerToken("own/worker");
  const digits = "a1".repeat(20);
  const key = `-----BEGIN RSA PRIVATE KEY-----\n${digits}\n${digits}\nab==\n-----END RSA PRIVATE KEY-----`;
  for (const [text, expected] of [
    ["\ufeffé€😀 own/worker own%2Fworker.", "\ufeffé€😀 *** ***."],
    [`rst_${digits} whsec_${digits}==`, "*** ***"],
    [`a\n${key}\nb`, "a\n***\nb"],
    ["rst_12 -----BEGIN X----- or", "rst_12 -----BEGIN X----- or"],
    ["cut own/worke", "cut ***"],
    ["a\udc00b\ud800", "a\ufffdb\ufffd"],
    [Buffer.from("61ff62e2", "hex"), "a\ufffdb\ufffd"],
  ]) {
    for (const data of [text, new Uint8Array(Buffer.from(text))]) {
      for (let size = 1; size <= data.length; size++) {
        const parts = [];
        const writer = new OutputWriter((part) => parts.push(Buffer.from(part)));
        for (let at = 0; at < data.length; at += size) writer.write(data.slice(at, at + size));
        writer.end();
        assert.equal(Buffer.concat(parts).toString(), expected);
      }
    }
  }
});

test("chunks are whole characters at their offsets", () => {
  const outputs = new Outputs(new AckBuffer(() => {}));
  const buffer = open(outputs, 1);
  let whole = Buffer.alloc(0);
  for (let round = 1; round < 60; round++) {
    const added = Buffer.from(["a", "é", "€", "😀"][round % 4].repeat((round * 7_919) % 5_000));
    buffer.append(added);
    whole = Buffer.concat([whole, added]);
    for (const offset of [0, 16_384 - (round % 5), whole.length >> 1, whole.length - 1, whole.length + 1]) {
      const [maxBytes, fromEnd] = [1_024 * round + 1, round % 7 === 0];
      const chunk = outputs.chunkFor({ token: 1n, executionId: 1n, offset: BigInt(offset), maxBytes, fromEnd });
      const [start, bytes] = [Number(chunk.offset), Buffer.from(chunk.text)];
      assert.ok(bytes.equals(whole.subarray(start, start + bytes.length)) && bytes.length <= maxBytes);
      assert.ok(bytes.length || start === whole.length);
    }
  }
  buffer.reset(2);
  assert.equal(buffer.read(1), undefined);
});

test("checkpoints take turns, and do not pile up", () => {
  const ackBuffer = new AckBuffer(() => {});
  const outputs = new Outputs(ackBuffer);
  const ids = [0, 1, 2, 3, 4, 5, 6, 7];
  for (const id of ids.toReversed()) open(outputs, id).append(Buffer.from("text"));
  const startMs = Math.ceil(nowMs());
  const queuedAfter = (ms) => {
    outputs.queueCheckpoints(startMs + ms);
    return ids.filter((id) => ackBuffer.count(({ key }) => key === id));
  };
  assert.deepEqual(queuedAfter(0), [0, 1, 2, 3, 4]);
  assert.deepEqual(queuedAfter(3_600_000), [0, 1, 2, 3, 4]);
  ackBuffer.clear();
  assert.deepEqual(queuedAfter(1_000), []);
  assert.deepEqual(queuedAfter(4_000), [5, 6]);
});

test("a write after the handler's end is dropped", () => {
  const batch = {
    header: {},
    scheduledForMs: [0],
    attempts: [],
    upstreams: new Map(),
    ...Object.fromEntries(["executionId", "jobId", "job", "hasJournalEntries"].map((name) => [name, () => 0])),
  };
  const parts = [];
  const attempt = new Attempt({ batch, firstSerial: 0 }, 0, { onOutput: (_, text) => parts.push(text) });
  attempt.execution.write("last order");
  attempt.endOutput();
  attempt.execution.log("too late");
  assert.equal(parts.join(""), "last order");
});

test("a handler's test sees its output", async () => {
  const report = task("report", { keepSuccessOutput: true });
  const worker = new Worker().handle(report, (_, execution) => {
    execution.log("%d rows", 3, { id: 1n });
    for (const byte of Buffer.from("€")) execution.write(Uint8Array.of(byte));
    assert.throws(() => execution.write(3), { field: "data" });
  });
  const parts = [];
  await worker.test(report, undefined, { onOutput: (text) => parts.push(text) });
  assert.equal(parts.join(""), "3 rows { id: 1n }\n€");
});
