/** Keeps dedup keys, steps, sleeps and patches in memory, as a cluster does for one attempt. */

import { createHash } from "node:crypto";
import { create } from "@bufbuild/protobuf";
import { durationMs, type Timestamp, timestampFromMs, timestampMs, timestampNow } from "@bufbuild/protobuf/wkt";
import { invalid } from "../errors.js";
import { type Call, identityOf, isSleep } from "../flow/journal.js";
import type { Cluster } from "../flow/run.js";
import {
  type AmendJournalRequest,
  type CheckWaitRequest,
  ChildService,
  type JournalEntry,
  JournalEntrySchema,
  JournalOutcome as Outcome,
  SleepSchema,
  StepErrorSchema,
  JournalEntryType as Type,
  WaitOutcome,
} from "../gen/raftsched/v1/child_pb.js";

export function testCluster(keys: Map<string, Uint8Array>, journal: JournalEntry[], atMostOnce: boolean): Cluster {
  const byIdentity = new Map(journal.map((entry) => [identityOf(entry), entry]));
  /** The steps that have failed since this attempt last began a step or a sleep. */
  const failed: JournalEntry[] = [];
  let lastEndMs = journal.reduce((ms, { endTime }) => Math.max(ms, endTime ? timestampMs(endTime) : 0), Date.now());

  function entryOf(call: Call): JournalEntry {
    const entry =
      byIdentity.get(identityOf(call)) ??
      create(JournalEntrySchema, { ...call, position: journal.length, startTime: timestampNow() });
    byIdentity.set(identityOf(call), entry);
    journal[entry.position] = entry;
    return entry;
  }

  function recordStep(
    key: string,
    call: Partial<Pick<JournalEntry, "repeat" | "concurrent">>,
    fields: Partial<JournalEntry>,
  ) {
    const entry = entryOf({ type: Type.STEP, name: key.replace(/^.*?\/step\//, ""), repeat: call.repeat });
    entry.concurrent ||= !!call.concurrent;
    if (fields.outcome !== Outcome.PENDING) entry.endTime = timestampFromMs(++lastEndMs);
    if (fields.outcome === Outcome.FAILED) failed.push(entry);
    Object.assign(entry, { error: undefined }, fields);
  }

  function amend({ patch, concurrent, unhandledSteps = [] }: Partial<AmendJournalRequest>) {
    for (const name of unhandledSteps) {
      const newest = journal.findLast((entry) => entry.type === Type.STEP && entry.name === name);
      if (newest) newest.handled = false;
    }
    if (patch) Object.assign(entryOf({ type: Type.PATCH, name: patch }), { outcome: Outcome.DONE, concurrent });
    return { patched: !!patch };
  }

  /** A sleep is over at once. Its entry's `deadline` shows how long it would have lasted. */
  function sleep({ signal, repeat, timeout, sleep: own }: CheckWaitRequest) {
    if (atMostOnce) throw invalid("atMostOnce", "such a job cannot sleep, because its handler would start again");
    for (const entry of failed.splice(0)) entry.handled = true;
    const entry = entryOf({ type: Type.WAIT, signals: [signal], repeat });
    entry.sleep ??= own && create(SleepSchema, own);
    const deadline = timestampFromMs(timestampMs(entry.startTime as Timestamp) + (timeout ? durationMs(timeout) : 0));
    Object.assign(entry, { outcome: Outcome.DONE, deadline, endTime: timestampFromMs(++lastEndMs) });
    return { outcome: WaitOutcome.DONE, entry };
  }

  return {
    async call({ name }, request) {
      if (name === ChildService.method.getJournal.name) return { entries: structuredClone(journal) } as never;
      if (name === ChildService.method.amendJournal.name) return amend(request as object) as never;
      const wait = request as object as CheckWaitRequest;
      if (name === ChildService.method.checkWait.name && isSleep(wait.signal ?? "")) return sleep(wait) as never;
      throw new Error(`${name} needs a cluster: test this handler against \`raftsched dev\``);
    },
    async claim({ key = "", step }) {
      const value = keys.get(key);
      if (step) {
        for (const entry of failed.splice(0)) entry.handled = true;
        recordStep(key, step, value ? { outcome: Outcome.DONE, value } : { outcome: Outcome.PENDING });
      }
      const stepKey = step?.usesOwnKey ? stepKeyOf(key) : "";
      return { claimed: !value, completed: !!value, result: value ?? new Uint8Array(), stepKey, isSpared: false };
    },
    async complete({ key = "", result, step }) {
      const value = step?.resultLost ? Buffer.from("null") : Buffer.from(result ?? []);
      const error = step?.error && create(StepErrorSchema, step.error);
      const outcome = step?.resultLost ? Outcome.RESULT_LOST : error ? Outcome.FAILED : Outcome.DONE;
      if (outcome !== Outcome.FAILED) keys.set(key, value);
      if (step)
        recordStep(key, step, { outcome, value, error, endOrder: step.endOrder ?? 0, handled: !!step.isRetried });
    },
  };
}

function stepKeyOf(claimedKey: string): string {
  return claimedKey.replace(
    /\/step\/.*/s,
    (name) => `-${createHash("sha256").update(name).digest("hex").slice(0, 16)}`,
  );
}
