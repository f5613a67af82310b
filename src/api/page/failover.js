// Tells every visitor when this board stops answering, loses its majority or is full, and offers the pages of the others.

import { ask, at, make } from "./common.js";
import { named } from "./names.js";

/** @typedef {{ cluster: string | null, own: string | null, others: { peer: string, peername: string, url: string, connected: boolean }[], boards: number,
 *   name?: string, floating?: string }} Addresses */

/** Between two checks while all is well and while it is not, and how long one may take, in milliseconds. */
const CHECK_EVERY = 2_000;
const CHECK_AGAIN = 1_000;
const PATIENCE = 3_000;
/** How long the cluster's address may take to reach a browser from another board: Chromium keeps a lookup for a minute. */
const HAND_OVER = 90_000;

/** @type {Addresses} */
let addresses = { cluster: null, own: null, others: [], boards: 1 };

/** @type {{ state: State, board: string | null }} */
let latest = { state: "ready", board: null };

export const knownAddresses = () => addresses;

/** The id of the board that answered last. */
export const answeringBoard = () => latest.board;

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

const isAtSharedAddress = () => [addresses.name, addresses.floating].includes(location.hostname.replace(/^\[|\]$/g, ""));

/** A host name or address that leads to the board that serves this page, which the cluster's name need not do for long. */
export const ownHost = () => new URL((isAtSharedAddress() && addresses.own) || location.href).hostname;

/**
 * The URL of another board's page, if that is open.
 * @param {string} peer
 */
export const pageOf = (peer) => addresses.others.find((other) => other.peer === peer)?.url;

/** @typedef {"ready" | "read-only" | "disk-full" | "no-room" | "store-opening" | "silent"} State */

/**
 * Asks the board how it is, and sends the event `moved` if another one answers than before.
 * @returns {Promise<State>}
 */
async function check() {
  try {
    const { status, headers } = await fetch("health/ready", { cache: "no-store", signal: AbortSignal.timeout(PATIENCE) });
    const [reason, board] = [headers.get("x-pinfold-not-ready"), headers.get("x-peer-id") ?? latest.board];
    const hasMoved = latest.board !== null && board !== latest.board;
    // 502 and 504 are a reverse proxy's.
    const state = reason === "disk-full" || reason === "no-room" || reason === "store-opening" ? reason : status === 503 ? "read-only" : status === 502 || status === 504 ? "silent" : "ready";
    latest = { state, board };
    if (Number(headers.get("x-pinfold-other-pages") ?? addresses.others.length) !== addresses.others.length) learnAddresses();
    if (hasMoved) for (const news of ["moved", "answering"]) document.dispatchEvent(new Event(news));
  } catch {
    latest = { ...latest, state: "silent" };
  }
  return latest.state;
}

/** @param {number} time */
const pause = (time) => new Promise((done) => setTimeout(done, time));

/**
 * After a board has refused an upload for lack of room: waits for another board to take over the cluster's address, if one will.
 * @param {string | null} full The id of the board that has refused.
 * @param {AbortSignal} signal
 * @returns {Promise<boolean>} Whether the upload is worth another try.
 */
export async function untilTakenOver(full, signal) {
  if (!isAtSharedAddress() || addresses.boards === 1) return false;
  for (const end = Date.now() + HAND_OVER; Date.now() < end && !signal.aborted; await pause(CHECK_AGAIN)) {
    const state = await check();
    if (state === "ready" || state === "no-room") return state === "ready" && latest.board !== full;
  }
  return false;
}

/** @param {State} state */
function show(state) {
  document.body.classList.toggle("no-majority", state === "read-only");
  at("read-only").hidden = state !== "read-only";
  at("elsewhere").hidden = state !== "silent";
  at("full").hidden = state !== "disk-full" && state !== "no-room";
  at("full").querySelector("h2").textContent = state === "no-room" ? "The boards are full" : "This board's disk is full";
  // If this board saw none of them, the fault may have been its own.
  const running = addresses.others.filter(({ connected }) => connected);
  const offered = running.length > 0 ? running : addresses.others;
  at("other-boards").hidden = offered.length === 0;
  at("other-boards").querySelector("ul").replaceChildren(...offered.map(({ peername, url }) =>
    make("li", {}, make("a", { className: "button", href: `${url}/${location.hash}` }, make("span", {}, "Continue at ", named(peername || url))))));
}

/** Checks the board for as long as the page is open, and sends the event `answering` when it has news. */
export async function watchBoard() {
  let shown = /** @type {State} */ ("ready");
  let previous = shown;
  let hasFailed = false;
  document.addEventListener("unanswered", () => { hasFailed = true; });
  await check();
  for (;;) {
    await pause(previous === "ready" ? CHECK_EVERY : CHECK_AGAIN);
    if (document.hidden) continue;
    const state = await check();
    // What has failed is asked for again, and its error goes.
    if (hasFailed && state !== "silent") {
      hasFailed = false;
      document.dispatchEvent(new Event("answering"));
    }
    // One bad answer may be an election, or a connection that is busy with uploads.
    if (state !== shown && (state === "ready" || state === previous)) {
      shown = state;
      show(state);
      if (state !== "silent") document.dispatchEvent(new Event("answering"));
    }
    previous = state;
  }
}
