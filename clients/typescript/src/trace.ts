/** Reads the application's trace context from OpenTelemetry, without depending on its packages. */

export interface Trace {
  traceparent?: string;
  tracestate?: string;
}

interface Registry {
  context?: { active(): unknown };
  propagation?: { inject(context: unknown, carrier: Trace, setter: typeof SETTER): void };
}

/** All copies of `@opentelemetry/api` 1.x in a process share their state under this key. */
const REGISTRY = Symbol.for("opentelemetry.js.api.1");
const SETTER = {
  set(trace: Trace, name: string, value: string): void {
    if ((name === "traceparent" || name === "tracestate") && /^[ -~]+$/.test(value)) trace[name] = value;
  },
};

export function currentTrace(): Trace {
  const { context, propagation }: Registry = Reflect.get(globalThis, REGISTRY) ?? {};
  const trace = {};
  if (context) propagation?.inject(context.active(), trace, SETTER);
  return trace;
}
