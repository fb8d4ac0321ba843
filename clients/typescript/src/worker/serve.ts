/** Starts the session thread, and connects it with the runner for the length of `Worker.run`. */

import { existsSync } from "node:fs";
import { join } from "node:path";
import { MessageChannel, type MessagePort, Worker as Thread } from "node:worker_threads";
import { pause, unusableNodes } from "../channels.js";
import { Client } from "../client.js";
import { RaftschedError } from "../errors.js";
import type { Backend } from "../execution.js";
import { DedupService } from "../gen/raftsched/v1/dedup_pb.js";
import { registerToken } from "../masking.js";
import { noteWorker } from "../schedules.js";
import { Session } from "../session/session.js";
import {
  HANDLER_TICK_MS,
  Liveness,
  type Settings,
  SHUTDOWN_STEP_TIMEOUT_MS,
  type ToHandlers,
} from "../session/shared.js";
import type { Handlers } from "./handlers.js";
import { Runner } from "./runner.js";

export async function serve(settings: Settings, handlers: Handlers, stop: AbortSignal): Promise<void> {
  noteWorker();
  const client = new Client(settings.config);
  const liveness = new Liveness();
  const session = startSession(settings, liveness, handlers);
  const runner = new Runner(handlers, settings.concurrency, backendOf(client), liveness, (message) =>
    session.postMessage(message),
  );
  const ticker = setInterval(() => runner.tick(), HANDLER_TICK_MS);
  const drain = () => runner.drain();
  if (stop.aborted) drain();
  else stop.addEventListener("abort", drain);
  try {
    await new Promise<void>((resolve, reject) => {
      session.on("error", reject);
      session.on("message", (message: ToHandlers) => {
        if (message.kind === "batch") runner.onBatch(message);
        else if (message.kind === "stop") runner.onStop(message.serial, message.reason);
        else if (message.kind === "log") handlers.log(message.level, message.text);
        else if (message.kind === "token") registerToken(message.token);
        else if (message.kind === "unusable") unusableNodes.set(session, message.addresses);
        else if (!message.error) resolve();
        else {
          const { code, reason, message: text, ...details } = message.error;
          reject(Object.assign(new RaftschedError(code, reason, text), details));
        }
      });
    });
  } finally {
    unusableNodes.delete(session);
    clearInterval(ticker);
    stop.removeEventListener("abort", drain);
    runner.close();
    handlers.failureLog.endPeriod();
    await (session instanceof Thread ? session.terminate() : session.close());
    const hooksEnded = new AbortController();
    void Promise.all(handlers.pendingHooks).then(() => hooksEnded.abort());
    await pause(SHUTDOWN_STEP_TIMEOUT_MS, hooksEnded.signal);
    client.close();
  }
}

/** If there can be no session thread, the session runs on this thread, with the same messages. */
function startSession(settings: Settings, liveness: Liveness, handlers: Handlers): Thread | MessagePort {
  try {
    const entry = typeof __dirname === "string" && join(__dirname, "..", "session", "raftsched-session.js");
    if (!entry || !existsSync(entry)) throw new Error('the package is bundled; mark "raftsched" as external');
    // The process's options, such as --import or --input-type, are meant for the application's code.
    return new Thread(entry, { workerData: { settings, liveness: liveness.memory }, execArgv: [] });
  } catch (error) {
    handlers.log(
      "warn",
      `heartbeats have no thread, so handlers that block the event loop lose their leases: ${error}`,
    );
    const { port1, port2 } = new MessageChannel();
    void new Session(settings, liveness, port2).serve();
    return port1;
  }
}

function backendOf(client: Client): Backend {
  return {
    client,
    result: (executionId, decode, options) => client.result(executionId, decode, options),
    call: (method, request, options) => client.call(method, request, options),
    claim: (request, signal) => client.call(DedupService.method.claim, request, { signal }),
    complete: (request) => client.call(DedupService.method.complete, request),
  };
}
