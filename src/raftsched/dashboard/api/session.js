// Stores the access token, and the node that API calls go to. The token is kept until the browser tab is closed.

import { redraw } from "../lib/redraw.js";

const TOKEN_KEY = "raftsched.token";

/** The base URL from which the dashboard was loaded. Behind a proxy, it may include a path. */
export const HOME = new URL(".", location.href).href.slice(0, -1);

export const session = {
  token: sessionStorage.getItem(TOKEN_KEY) ?? "",
  needsToken: false,
  /** Why a node has refused the latest token, for the sign-in page. */
  refusal: "",
  /** Identifies the user for whom the page was last drawn. main.js sets it. */
  user: "",
  /** The node that calls go to. */
  url: HOME,
  /** @type {string[]} the nodes to try if that node fails */
  memberUrls: [],
  /** A node that has left a cheap request unanswered for some seconds, until it responds again. */
  silentUrl: "",
  /** The node that the latest failover switched away from, until the user dismisses the notice. */
  previousUrl: "",
};

/** @param {string} token the empty string signs out @param {string} refusal */
export function useToken(token, refusal = "") {
  sessionStorage.setItem(TOKEN_KEY, token);
  session.token = token;
  session.needsToken = !token;
  session.refusal = refusal;
  redraw();
}

/** @param {string} url */
export function switchNode(url) {
  if (url === session.url) return;
  session.previousUrl = session.url;
  session.url = url;
  redraw();
}

/** @param {string} url the empty string if the silent node has responded */
export function noteSilence(url) {
  session.silentUrl = url;
  redraw();
}

/** @returns {Record<string, string>} */
export const credentials = (token = session.token) => (token ? { Authorization: `Bearer ${token}` } : {});
