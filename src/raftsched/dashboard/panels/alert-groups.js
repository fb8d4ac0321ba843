// Lists the open alerts, with one line for each rule and cause. A line expands to show its alerts.

import { read } from "../api/readings.js";
import { may } from "../api/rights.js";
import { h } from "../lib/dom.js";
import { count, plural, words } from "../lib/format.js";
import { SHELL_HANDLER } from "../lib/host-status.js";
import { MINUTE_MS } from "../lib/time.js";
import { visible } from "../ui/data.js";
import { code, link, prose } from "../ui/layout.js";
import { alertLine, inNamespace } from "../ui/names.js";
import { ago } from "../ui/times.js";
import { commandOf } from "./command.js";

const SHOWN = 25;

/** @param {Api.Alert} alert */
const isAlarm = ({ rule, kind }) => !rule && kind !== "STANDARD_ERROR";

/**
 * Returns the groups: the cluster's built-in alarms first, and then the alerts about jobs, each with the newest first.
 * @param {Api.Alert[]} alerts in the API's order: alarms and other alerts, each oldest first
 */
export function alertGroups(alerts) {
  /** @type {Map<string, Api.Alert[]>} */
  const groups = new Map();
  const newest = alerts.toReversed();
  for (const alert of [...newest.filter(isAlarm), ...newest.filter((one) => !isAlarm(one))]) {
    const key = causeOf(alert);
    groups.set(key, groups.get(key) ?? []);
    groups.get(key)?.push(alert);
  }
  return h(
    "ul.lines.alerts",
    {},
    [...groups].map(([key, members], at) => h("li", { key }, group(members, at < SHOWN && commandLine(members[0])))),
  );
}

/**
 * Returns the key by which alerts are grouped. Errors that differ only in words with digits, such as ids, are equal.
 * @param {Api.Alert} alert
 */
function causeOf(alert) {
  const { namespace, rule, kind, job_id, skip_reason } = alert;
  const pattern = alertLine(alert).replace(/[\w-]*\d[\w-]*/g, "*");
  return JSON.stringify([namespace, rule, kind, !job_id, skip_reason, pattern]);
}

/** @param {Api.Alert} alert */
function commandLine({ handler, job_id, message }) {
  if (handler !== SHELL_HANDLER || !job_id) return undefined;
  const { data } = read("GET /api/jobs/{job_id}", { job_id }, { everyMs: MINUTE_MS });
  const command = data && commandOf(data)?.command;
  return command && !message.includes(command) && h("code.clamped", {}, visible(command));
}

/** @param {Api.Alert[]} members newest first @param {import("../lib/dom.js").Child} command that of the newest */
function group(members, command) {
  const [{ namespace, rule, kind, message, error, raise_time }] = members;
  const amount = h("span.badge", { class: isAlarm(members[0]) ? "bad" : "warn" }, count(members.length));
  const more = members.length > 1 && ` And ${plural(members.length - 1, "other")}.`;
  return h(
    "details",
    {},
    h(
      "summary",
      {},
      amount,
      h(
        "span",
        {},
        h("span.clamped", {}, h("strong", {}, message), more),
        command,
        error && h("span.clamped", {}, alertLine(members[0])),
        h(
          "span.detail",
          {},
          rule ? ["Rule ", code(inNamespace(namespace, rule))] : words(kind ?? ""),
          " · ",
          ago(raise_time),
        ),
      ),
    ),
    h("ul.lines", {}, members.slice(0, SHOWN).map(member)),
    members.length > SHOWN && h("p.muted", {}, prose("`raftsched alert list` shows the older ones too.")),
  );
}

/** @param {Api.Alert} alert */
function member({ id, message, next_step, execution_id, job_id, queue, node, raise_time }) {
  const path =
    (execution_id && `runs/${execution_id}`) ||
    (job_id && `jobs/${job_id}`) ||
    (queue && may("GetQueue") && `queues/${queue}`) ||
    (node ? "nodes" : "");
  return h(
    "li",
    { key: id },
    h("div", {}, path ? link(message, path) : message),
    h("div.detail", {}, ago(raise_time), " · ", prose(next_step.replace(/: (raftsched [^`]+)$/, ": `$1`"))),
  );
}
