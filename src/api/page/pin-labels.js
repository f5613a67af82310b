// The words for a pin and its state.

import { make, number } from "./common.js";

/** @typedef {"queued" | "pinning" | "pinned" | "failed"} Status */
/** @typedef {"off" | "marked" | "all"} Scope */
/**
 * @typedef {{ name: string, cid: string, size: number | null, created: string, copies: number, wanted: number, status: Status,
 *   claim: "pin" | "request" | "file", expires: string | null, public: boolean, announced: boolean, retrying: boolean,
 *   replaced_by?: string }} Pin
 */

export const STATUSES = { pinned: "Pinned", pinning: "Fetching", queued: "Queued", failed: "Failed" };
const TONES = { pinned: "good", pinning: "busy", queued: "idle", failed: "bad" };

/** @param {string} cid */
export const shortCid = (cid) => (cid.length > 20 ? `${cid.slice(0, 8)}…${cid.slice(-8)}` : cid);

/** @param {Pin} pin */
export const titleOf = (pin) => pin.name || shortCid(pin.cid);

/** @param {number} count */
export const pinCount = (count) => (count === 1 ? "1 pin" : `${number(count)} pins`);

/** @param {Pin[]} pins */
export const called = (pins) => (pins.length === 1 ? titleOf(pins[0]) : pinCount(pins.length));

/** @param {Pin} pin */
export const copiesOf = ({ copies, wanted }) => `${copies} of ${wanted} ${wanted === 1 ? "copy" : "copies"}`;

/** @param {Pin} pin */
export const isComplete = (pin) => pin.status === "pinned" && pin.copies >= pin.wanted;

/**
 * @param {string} text
 * @param {string} tone `good`, `busy`, `idle` or `bad`.
 * @returns {HTMLElement}
 */
export const pill = (text, tone) => make("span", { className: `pill pill-${tone}`, textContent: text });

/** @param {Status} status */
export const statusPill = (status) => pill(STATUSES[status], TONES[status]);

/** @param {Pin} pin */
export const pinPill = (pin) => (pin.retrying ? pill("Retrying", "busy") : statusPill(pin.status));
