/** The interpreter of scripts in TypeScript; flows.py describes it. */

import { once } from "node:events";
import { createInterface } from "node:readline";
import {
  ChildFailed,
  type Children,
  type Execution,
  json,
  PermanentError,
  RetryAfter,
  Snooze,
  task,
  text,
  WaitTimeout,
  Worker,
} from "raftsched";

interface Action {
  do: string;
  name: string;
  id: string;
  names?: string[];
  body?: Action[];
  otherwise?: Action[];
  ms?: number;
  tries?: number;
  until?: boolean;
  fast?: boolean;
  allow?: boolean;
  any?: boolean;
  heeds?: boolean;
}

class Declined extends Error {
  override name = "app.Declined";
}

class Ended extends Error {}

const CAUGHT = Object.entries({ declined: Declined, timeout: WaitTimeout, "child failed": ChildFailed });
// By the question's number, the function that takes its answer.
const waiting: ((answer: string) => void)[] = [];

/** One run of a script, or one of its parallel branches. */
class Run {
  readonly #notes: string[] = [];
  #children!: Children<string[]>;

  constructor(
    readonly flow: string,
    readonly execution: Execution,
  ) {}

  async answer(id: string): Promise<string> {
    const { execution } = this;
    console.log(`${waiting.length} ${this.flow} ${id} ${execution.jobId} ${execution.id} ${execution.idempotencyKey}`);
    const whole = await new Promise<string>((resolve) => waiting.push(resolve));
    const answer = whole.replace(/^drain /, "");
    if (answer !== whole && !execution.draining.aborted) await once(execution.draining, "abort");
    if (answer === "declined") throw new Declined(answer);
    if (answer === "down") throw new RetryAfter(0);
    if (answer === "snooze") throw new Snooze(0);
    if (answer === "broken" || answer === "refused") throw new PermanentError(answer);
    if (answer === "run key") return execution.runIdempotencyKey;
    if (answer === "end") throw new Ended();
    if (answer === "large") return "x".repeat((1 << 20) - 2);
    return answer === "huge" ? "x".repeat((1 << 20) - 1) : answer;
  }

  async run(script: Action[] = []): Promise<string[]> {
    for (const action of script) await this.#act(action);
    return this.#notes;
  }

  #note(...notes: string[]): void {
    this.#notes.push(...notes.filter(Boolean));
  }

  async #act(action: Action): Promise<unknown> {
    const { execution } = this;
    const { name, id, names = [], body = [], otherwise, ms = 0 } = action;
    switch (action.do) {
      case "ask":
        return this.#note(await this.answer(id));
      case "step": {
        const ask = () => (action.heeds ? this.#unlessAborted(this.answer(id)) : this.answer(id));
        const work = () => new Run(this.flow, execution).run(body).then(ask);
        const policy = action.tries ? { maxAttempts: action.tries, backoffMs: ms } : {};
        return this.#note(await execution.step(name, work, { errors: [Declined], ...policy }));
      }
      case "sleep":
        return action.until ? execution.sleepUntil(new Date(Date.now() + ms), { name }) : execution.sleep(ms, { name });
      case "dedup":
        return execution.dedup(text, () => this.answer(id));
      case "send":
        return execution.client.create(name, id ? { requestId: id } : {});
      case "spawn": {
        const { handler, queue } = execution.job;
        const retry = { maxAttempts: 20, nonRetryableErrors: ["app.Declined"] };
        const jobs = names.map((payload) => ({ handler, queue, payload, retry }));
        this.#children = await execution.spawnJobs(jobs, json<string[]>(), { key: name });
        return;
      }
      case "wait":
        return this.#wait(action);
      case "results": {
        const all = [];
        for await (const notes of this.#children.results()) all.push(...notes);
        return this.#note(...all);
      }
      case "cancel":
        return this.#children.cancel();
      case "cleanup": {
        const { handler, queue } = execution.job;
        if (!names.length) return execution.onCancel(name, null);
        return execution.onCancel(name, task(handler, { payload: text, queue }), names[0], ms ? { delayMs: ms } : {});
      }
      case "continue":
        return execution.continueAsNew(task(name, { payload: text }), id);
      case "try":
        return this.run(body).catch((error) => {
          const caught = CAUGHT.find(([, type]) => error instanceof type);
          if (!caught && !action.any) throw error;
          this.#note(caught?.[0] ?? "caught");
          return this.run(otherwise);
        });
      case "undo":
        return this.run(body).catch((error) => this.run(otherwise).then(() => Promise.reject(error)));
      case "if":
        return this.run(this.#notes.at(-1) === name ? body : otherwise);
      case "patch":
        return this.run((await execution.patched(name)) ? body : otherwise);
      case "notice":
        return execution.cancelled.aborted || once(execution.cancelled, "abort");
      case "watch":
        return this.#unlessAborted(this.run(body));
      case "collect":
        return Promise.all(body.map((one) => this.#act(one)));
      case "race":
        await Promise.all(body.map((one) => new Run(this.flow, execution).run([one])));
        return;
      case "parallel":
        for (const outcome of await Promise.allSettled(body.map((one) => new Run(this.flow, execution).run([one])))) {
          if (outcome.status === "rejected") throw outcome.reason;
          this.#note(...outcome.value);
        }
    }
  }

  #unlessAborted<T>(work: Promise<T>): Promise<T> {
    const { signal } = this.execution;
    return Promise.race([work, once(signal, "abort").then(() => Promise.reject(signal.reason))]);
  }

  async #wait({ names, ms: timeoutMs, fast, allow }: Action): Promise<void> {
    if (!names) return this.execution.wait({ timeoutMs, failFast: fast, allowFailures: allow });
    if (names.length === 1) return this.#note(await this.execution.waitForSignal(names[0], text, { timeoutMs }));
    const { name, value } = await this.execution.waitAny(names, text, { timeoutMs });
    this.#note(`${name}=${value}`);
  }
}

async function interpret(flow: string, execution: Execution): Promise<string[]> {
  const run = new Run(flow, execution);
  try {
    return await run.run(JSON.parse(await run.answer("script")));
  } catch (error) {
    if (error instanceof Ended) return execution.endEarly(["ended early"]);
    throw error;
  }
}

createInterface({ input: process.stdin }).on("line", (line) => {
  waiting[Number.parseInt(line, 10)](line.slice(line.indexOf(" ") + 1));
});
const worker = new Worker({
  queues: [String(process.env.QUEUE)],
  concurrency: 1_000,
  graceMs: 600_000,
  logger: { info: console.error, warn: console.error },
});
worker.handle("scripted", text, interpret);
await worker.run();
process.stdin.destroy();
