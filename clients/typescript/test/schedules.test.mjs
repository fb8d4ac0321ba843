/** Tests of named schedules that need no cluster. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { Client, RaftschedError, task, testExecution } from "raftsched";

const remind = task("remind", { namespace: "shop", priority: 5, key: ({ id }) => id, delayMs: 1, maxDelayMs: 2 });

/** Returns a client whose calls `respond` handles, and the requests of those calls. */
function scripted(respond = ({ changes }) => ({ results: changes.map(() => ({ existed: true })) })) {
  const [client, requests] = [new Client(), []];
  client.call = async (_, request) => respond(request, requests.push(request));
  return [client, requests];
}

test("a schedule has the options of its task, except the key and the timing", async () => {
  const [client, requests] = scripted();
  assert.equal((await client.schedule(remind, "a", {}, { cron: "@daily" })).existed, true);
  const { priority, key, maxDelay, schedule } = requests[0].changes[0].action.value;
  assert.deepEqual([requests[0].namespace, priority, schedule.case], ["shop", 5, "cron"]);
  assert.deepEqual([key, maxDelay], [undefined, undefined]);
});

test("an interval with a time zone needs whole days and a start", async () => {
  const save = (everyMs) => scripted()[0].schedule(remind, "a", {}, { everyMs, timeZone: "Europe/Berlin" });
  await assert.rejects(save(3.6e6), { field: "timeZone" });
  await assert.rejects(save(86_400_000), { field: "start" });
});

test("batches are bounded by count and size, and an error has its position in the whole input", async () => {
  const refusal = Object.assign(new RaftschedError(3, "INVALID_FIELD", "no"), { field: "changes[1].save.queue" });
  const [client, requests] = scripted(({ changes }, calls) =>
    calls < 3 ? { results: changes } : Promise.reject(refusal),
  );
  const one = (payload) => ({ name: "a", payload, cron: "@daily" });
  const all = [...Array(5_000).fill(""), "x".repeat(2 << 20), "x".repeat(2 << 20), ""].map(one);
  await assert.rejects(client.scheduleMany(remind, all, { requestId: "id" }), { field: "changes[5002].queue" });
  const sent = requests.map(({ requestId, changes }) => `${requestId} ${changes.length}`);
  assert.deepEqual(sent, ["id/0 5000", "id/5000 1", "id/5001 2"]);
  await assert.rejects(client.scheduleMany(remind, [one(), { ...one(), runAt: 1 }]), { field: "changes[1].schedule" });
});

test("the pages of a removal share one request id", async () => {
  const [client, requests] = scripted((_, calls) => ({
    results: [{ removed: 2, nextPageToken: calls < 2 ? "t" : "" }],
  }));
  assert.equal(await client.unscheduleAll("remind", "user-7/"), 4);
  assert.deepEqual([requests[1].requestId, requests[1].changes[0].pageToken], [requests[0].requestId, "t"]);
});

test("a change names its run", async () => {
  const [client, requests] = scripted(({ changes }) => ({ results: changes }));
  const both = [{ runAt: new Date() }, { cron: "@daily" }].map((timing) => ({ name: "a", payload: {}, ...timing }));
  await client.scheduleMany(remind, both, { executionId: 7n });
  await client.scheduleMany(remind, both);
  const authors = requests.map(({ changes }) => changes.map((one) => one.savedByExecutionId).join());
  assert.deepEqual(authors, ["7,7", "0,"]);
});

test("a handler's client names its run", async () => {
  const [shared, requests] = scripted();
  const { client, id } = testExecution({ client: shared });
  await client.schedule(remind, "a", {}, { cron: "@daily" });
  await client.scheduleMany(remind, [{ name: "a", payload: {}, cron: "@daily" }]);
  await client.unschedule(remind, "a");
  await client.unscheduleAll(remind, "a/");
  await client.unschedule(remind, "a", { executionId: 0n });
  const authors = requests.map(({ changes }) => changes[0].savedByExecutionId);
  assert.deepEqual(authors, [id, id, id, id, 0n]);
  assert.ok(client instanceof Client);
  await client.close();
});
