// Reads the cluster's status, from the chosen node and from each member.

import { route } from "../lib/route.js";
import { read } from "./readings.js";
import { reader } from "./rights.js";
import { moveTo, session } from "./session.js";

const SURVEY_EVERY_MS = 14_000;
const LOOPBACK = /^(https?:\/\/)?(localhost|127\.[\d.]+|\[::1\])(:|$)/;

export const status = () => read("GET /api/status", {});

export const openAlerts = () => read("GET /api/alerts", { limit: 50 }, { everyMs: 9000, pages: 1 });

/** Returns the members, each with its own account of itself if the browser can reach it. */
export function members() {
  const seen = status().data;
  const everyMs = route().path === "nodes" || seen?.health !== "SERVING" ? 0 : SURVEY_EVERY_MS;
  // Only the proxy can vouch for its person, so the page must not go past it.
  const isBehindProxy = reader()?.caller?.proof === "PROXY";
  return (seen?.nodes ?? []).map((node) => {
    // The loopback port of another machine is out of reach.
    const isOutOfReach = isBehindProxy || (LOOPBACK.test(node.http_url) && !LOOPBACK.test(node.address));
    const url = /^https?:/.test(node.http_url) && !isOutOfReach ? node.http_url : "";
    const reading = url ? read("GET /api/status", {}, { url, everyMs }) : undefined;
    const answer = reading?.problem ? undefined : reading?.data;
    const isChosen = node.id === seen?.node;
    // Behind a load balancer, any node may have answered.
    const own = answer?.node === node.id ? answer : isChosen ? seen : undefined;
    const health = isChosen ? seen.health : node.connected ? (own?.health ?? "CONNECTED") : "UNREACHABLE";
    return { ...node, url, own, health, readMs: reading?.readMs ?? 0 };
  });
}

let servedMs = 0;

/** Remembers the members' addresses, and leaves a node that still answers but does not serve. */
export function followMembers() {
  const { data, readMs } = status();
  if (!data) return;
  const all = members();
  session.memberUrls = all.map(({ url }) => url).filter(Boolean);
  if (data.health === "SERVING") servedMs = readMs;
  const better = all.find(
    (one) => one.id !== data.node && one.own?.health === "SERVING" && one.readMs > servedMs + 1000,
  );
  if (better && data.health !== "SERVING") moveTo(better.url);
}
