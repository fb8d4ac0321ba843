// Stores who the user is, and which API calls the user's role allows. The dashboard only hides the other pages and
// buttons; the API enforces the roles.

/**
 * The name of each endpoint's API call. The node writes this table into index.html.
 * @type {Record<string, Api.CallName>}
 */
const CALL_NAMES = JSON.parse(document.querySelector("meta[name=call-names]")?.getAttribute("content") ?? "{}");

/** @type {{data?: Api.WhoAmIResponse, problem?: {status: number}, pending: boolean}} */
let response = { pending: true };

/** @param {typeof response} whoAmI */
export function setCurrentUser(whoAmI) {
  response = whoAmI;
}

export const currentUser = () => response.data;

export const isUserKnown = () => !response.pending;

/**
 * Whether the user may make this call. If /api/whoami has failed, the API decides, so every call is offered.
 * @param {Api.CallName} name
 */
export const may = (name) =>
  isUserKnown() && response.problem?.status !== 403 && (response.data?.calls.includes(name) ?? true);

/** @param {keyof Api.Calls} endpoint */
export const mayCall = (endpoint) => endpoint === "GET /api/whoami" || may(CALL_NAMES[endpoint]);

/**
 * Whether the user may pause this queue or start work on it, if the role allows such calls at all.
 * @param {string} queue
 */
export function mayUseQueue(queue) {
  const { mode, grant } = currentUser() ?? {};
  return mode !== "ENFORCE" || !grant || grant.queues.includes("*") || grant.queues.includes(queue);
}

/**
 * Returns the namespace that the user's role is limited to, or "". For such a user, the cluster's status has no counts.
 */
export const ownNamespace = () => (may("GetLoad") ? "" : (currentUser()?.grant?.namespace ?? ""));
