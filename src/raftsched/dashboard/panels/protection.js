// The protection of the cluster: who may call each node's ports, and the next steps. Only admins get this data.

import { h } from "../lib/dom.js";
import { card, code, notice, prose } from "../ui/layout.js";
import { badge } from "../ui/status.js";
import { table, twoLines } from "../ui/table.js";

/** @import {status} from "../api/cluster.js" */
/** @typedef {NonNullable<NonNullable<ReturnType<typeof status>["data"]>["protection"]>} Protection */
/** @typedef {Protection["nodes"][number]} NodePorts */

/** @type {Record<string, string>} */
const CALLERS = {
  ANYONE: "Anyone",
  ROLE: "Callers with a role",
  CERTIFICATE: "Callers with a certificate",
  CERTIFICATE_AND_ROLE: "Callers with a certificate and a role",
  CLUSTER_SECRET: "Nodes with the cluster secret",
};

/** @param {NodePorts} node @param {NodePorts["client"]} port */
function portCell(node, port) {
  if (!port) return h("span.muted", {}, node.client ? "Off" : "Unknown");
  const encryption = port.encrypted ? "Encrypted" : "Unencrypted";
  return twoLines(
    CALLERS[port.callers ?? ""] ?? "Unknown",
    port.loopback ? `${encryption}, loopback only` : encryption,
  );
}

/** @param {Protection} protection */
export function protectionCard({ status: verdict, summary, nodes, gaps }) {
  // Of the gaps that are not warnings, only the one to close next is shown.
  const shown = gaps.filter(({ warning }, place) => warning || place === 0);
  return [
    card(
      "Protection",
      [summary, badge(verdict)],
      table(nodes, ({ node }) => node, [
        ["Node", ({ node }) => `Node ${node}`],
        ["Client port", (node) => portCell(node, node.client), "wide"],
        ["Peer port", (node) => portCell(node, node.peer), "wide"],
        ["HTTP port", (node) => portCell(node, node.http), "wide"],
      ]),
    ),
    shown.map((gap) =>
      notice(gap.warning ? "warn" : "plain", prose(gap.summary), [
        prose(gap.next_step),
        h("br", {}),
        code(gap.command),
      ]),
    ),
  ];
}
