// Tells every visitor when this board stops answering or loses its majority, and offers the pages of the others.

import { ask, at, make } from "./common.js";
import { named } from "./names.js";

/** @typedef {{ cluster: string | null, own: string | null, others: { peer: string, peername: string, url: string, connected: boolean }[], boards: number }} Addresses */

/** Between two checks, and how long one may take, in milliseconds. */
const CHECK_EVERY = 2_000;
const PATIENCE = 3_000;

/** @type {Addresses} */
let addresses = { cluster: null, own: null, others: [], boards: 1 };

/** Whether the page was reached at an address that only this machine finds. */
export const isLocal = () => /^(localhost|127\..*|\[::1\])$/.test(location.hostname);

/** Asks where else the page is. The last answer stays while the board is silent. */
export async function learnAddresses() {
  addresses = await ask("addresses").catch(() => addresses);
}

/**
 * The URL of a path under the cluster's name; `null` if it has none, or if this page was reached by it.
 * @param {string} path
 */
export const underClusterName = (path) => (addresses.cluster && addresses.cluster !== location.origin ? addresses.cluster + path : null);

/** A host name or address that leads to the board that serves this page, which the cluster's name need not do for long. */
export const ownHost = () => new URL((addresses.cluster === location.origin && addresses.own) || location.href).hostname;

/**
 * The URL of another board's page, if that is open.
 * @param {string} peer
 */
export const pageOf = (peer) => addresses.others.find((other) => other.peer === peer)?.url;

/** @typedef {"ready" | "read-only" | "silent"} State */

/** @returns {Promise<State>} */
async function check() {
  try {
    const { status } = await fetch("health/ready", { cache: "no-store", signal: AbortSignal.timeout(PATIENCE) });
    // 502 and 504 are a reverse proxy's.
    return status === 503 ? "read-only" : status === 502 || status === 504 ? "silent" : "ready";
  } catch {
    return "silent";
  }
}

/** @param {State} state */
function show(state) {
  document.body.classList.toggle("no-majority", state === "read-only");
  at("read-only").hidden = state !== "read-only";
  at("elsewhere").hidden = state !== "silent";
  // If this board saw none of them, the fault may have been its own.
  const running = addresses.others.filter(({ connected }) => connected);
  const offered = running.length > 0 ? running : addresses.others;
  at("other-boards").hidden = offered.length === 0;
  at("other-boards").querySelector("ul").replaceChildren(...offered.map(({ peername, url }) =>
    make("li", {}, make("a", { className: "button", href: `${url}/${location.hash}` }, make("span", {}, "Continue at ", named(peername || url))))));
}

/** Checks the board for as long as the page is open, and sends the event `answering` when it has news. */
export async function watchBoard() {
  /** @type {State} */
  let shown = "ready";
  /** @type {State} */
  let previous = "ready";
  for (;;) {
    await new Promise((done) => setTimeout(done, CHECK_EVERY));
    if (document.hidden || addresses.boards === 1) continue;
    const state = await check();
    // One bad answer may be an election, or a connection that is busy with uploads.
    if (state !== shown && (state === "ready" || state === previous)) {
      shown = state;
      show(state);
      if (state !== "silent") document.dispatchEvent(new Event("answering"));
    }
    previous = state;
  }
}
