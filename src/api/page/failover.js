// Notices when this board stops answering, and offers the pages of the others until it, or its successor, is back.

import { ask, at, make } from "./common.js";
import { named } from "./names.js";

/** @typedef {{ cluster: string | null, own: string | null, others: { peer: string, peername: string, url: string }[] }} Addresses */

/** Between two checks, and how long one may take, in milliseconds. */
const CHECK_EVERY = 3_000;
const PATIENCE = 3_000;

/** @type {Addresses} */
let addresses = { cluster: null, own: null, others: [] };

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

const isAnswering = () => fetch("health", { cache: "no-store", signal: AbortSignal.timeout(PATIENCE) }).then(({ ok }) => ok, () => false);

function offerOthers() {
  at("elsewhere").querySelector("ul").replaceChildren(...addresses.others.map(({ peername, url }) =>
    make("li", {}, make("a", { className: "button", href: `${url}/${location.hash}` }, make("span", {}, "Continue at ", named(peername || url))))));
}

/** Checks the board for as long as the page is open, and sends the event `answering` when it is back. */
export async function watchBoard() {
  const notice = at("elsewhere");
  for (;;) {
    await new Promise((done) => setTimeout(done, CHECK_EVERY));
    if (document.hidden || addresses.others.length === 0) continue;
    // One miss may be a connection that is busy with uploads.
    const isUp = await isAnswering() || await isAnswering();
    if (isUp === notice.hidden) continue;
    notice.hidden = isUp;
    if (isUp) document.dispatchEvent(new Event("answering")); else offerOthers();
  }
}
