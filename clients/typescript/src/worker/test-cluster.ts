/** Keeps dedup keys, steps, sleeps, cleanups and patches in memory, as a cluster does for one attempt. */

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
  type ContinueAsNewRequest,
  type JournalEntry,
  JournalEntrySchema,
  JournalOutcome as Outcome,
  type SetCleanupRequest,
  SleepSchema,
  StepErrorSchema,
  JournalEntryType as Type,
  WaitOutcome,
} from "../gen/raftsched/v1/child_pb.js";
import { type Job, JobSchema } from "../gen/raftsched/v1/job_pb.js";

/** What outlasts an attempt. */
interface Stored {
  runKey: string;
  keys: Map<string, Uint8Array>;
  journal: JournalEntry[];
  cleanups: Map<string, Job>;
  onContinue(payload: Uint8Array): void;
}

/** By an execution's journal, the number of its earlier rounds. */
export const rounds = new WeakMap<JournalEntry[], number>();

export function testCluster({ runKey, keys, journal, cleanups, onContinue }: Stored, atMostOnce: boolean): Cluster {
  const round = rounds.get(journal) ?? 0;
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

  function setCleanup({ name, repeat, cleanup }: SetCleanupRequest) {
    for (const entry of failed.splice(0)) entry.handled = true;
    const fields = { outcome: Outcome.DONE, handler: cleanup?.handler ?? "", endTime: timestampFromMs(++lastEndMs) };
    Object.assign(entryOf({ type: Type.CLEANUP, name, repeat }), fields);
    if (cleanup) cleanups.set(name, create(JobSchema, cleanup));
    else cleanups.delete(name);
    return {};
  }

  function continueAsNew({ payload }: ContinueAsNewRequest) {
    if (atMostOnce)
      throw invalid("atMostOnce", "such a job cannot continue as new, because its handler would start again");
    for (const key of keys.keys()) if (key.startsWith(`${runKey}/step/`)) keys.delete(key);
    journal.length = 0;
    rounds.set(journal, round + 1);
    onContinue(payload);
    return {};
  }

  return {
    async call({ name }, request) {
      if (name === ChildService.method.getJournal.name) return { entries: structuredClone(journal) } as never;
      if (name === ChildService.method.amendJournal.name) return amend(request as object) as never;
      if (name === ChildService.method.setCleanup.name) return setCleanup(request as never) as never;
      if (name === ChildService.method.continueAsNew.name) return continueAsNew(request as never) as never;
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
      const stepKey = step?.usesOwnKey ? stepKeyOf(key, round) : "";
      return { claimed: !value, completed: !!value, result: value ?? new Uint8Array(), stepKey, isSpared: false };
    },
    async complete({ key = "", result, step }) {
      const value = step?.resultLost ? Buffer.from("null") : Buffer.from(result ?? []);
      const error = step?.error && create(StepErrorSchema, step.error);
      const outcome = step?.resultLost ? Outcome.RESULT_LOST : error ? Outcome.FAILED : Outcome.DONE;
      if (outcome !== Outcome.FAILED) keys.set(key, value);
      if (step)
        recordStep(key, step, { outcome, value, error, endOrder: step.endOrder ?? 0, handled: !!step.isRetried });
      return { stepKeySeed: "" };
    },
  };
}

function stepKeyOf(claimedKey: string, round: number): string {
  return claimedKey.replace(
    /\/step\/.*/s,
    (name) => `-${createHash("sha256").update(`${round}${name}`).digest("hex").slice(0, 16)}`,
  );
}
