// Reads the cluster's status from the current node (the one that API calls go to), and from each member directly.

import { route } from "../lib/route.js";
import { read } from "./readings.js";
import { currentUser } from "./rights.js";
import { session, switchNode } from "./session.js";

const MEMBER_POLL_MS = 14_000;
const LOOPBACK = /^(https?:\/\/)?(localhost|127\.[\d.]+|\[::1\])(:|$)/;

export const status = () => read("GET /api/status", {});

/** Whether the current node has stopped responding, so that its last status may no longer hold. */
export const isOutOfContact = () => session.silentUrl === session.url || !!status().problem;

export const openAlerts = () => read("GET /api/alerts", { limit: 50 }, { everyMs: 9000, pages: 1 });

/**
 * Returns the cluster's members. `ownStatus` is the status that a member itself reports, if the browser can reach it.
 */
export function members() {
  const cluster = status().data;
  const everyMs = route().path === "nodes" || cluster?.health !== "SERVING" ? 0 : MEMBER_POLL_MS;
  // If a proxy authenticates the user, requests that bypass the proxy would have no credentials.
  const isBehindProxy = currentUser()?.caller?.proof === "PROXY";
  return (cluster?.nodes ?? []).map((node) => {
    // The browser cannot reach an HTTP port that another machine has bound to its loopback address.
    const isOutOfReach = isBehindProxy || (LOOPBACK.test(node.http_url) && !LOOPBACK.test(node.address));
    const url = /^https?:/.test(node.http_url) && !isOutOfReach ? node.http_url : "";
    const reading = url ? read("GET /api/status", {}, { url, everyMs }) : undefined;
    const response = reading?.problem ? undefined : reading?.data;
    const isChosen = node.id === cluster?.node;
    // Behind a load balancer, the response may come from a different node.
    const ownStatus = response?.node === node.id ? response : isChosen ? cluster : undefined;
    const chosenHealth = isOutOfContact() ? "UNREACHABLE" : (cluster?.health ?? null);
    const health = isChosen ? chosenHealth : node.connected ? (ownStatus?.health ?? "CONNECTED") : "UNREACHABLE";
    return { ...node, url, ownStatus, health, readMs: reading?.readMs ?? 0 };
  });
}

let servedMs = 0;

/**
 * Records the members' URLs for failover. Switches to a healthy member if the current node responds but is not SERVING.
 */
export function checkFailover() {
  const { data, readMs } = status();
  if (!data) return;
  const all = members();
  session.memberUrls = all.map(({ url }) => url).filter(Boolean);
  if (data.health === "SERVING") servedMs = readMs;
  const better = all.find(
    (one) => one.id !== data.node && one.ownStatus?.health === "SERVING" && one.readMs > servedMs + 1000,
  );
  if (better && data.health !== "SERVING") switchNode(better.url);
}
