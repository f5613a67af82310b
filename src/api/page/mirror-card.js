// On a card image: the disk that carries mirrors.

import { report } from "./controls.js";
import { diskName } from "./erasing.js";
import { named } from "./names.js";

/** @typedef {import("./erasing.js").Disk} Disk */
/** @typedef {(label: string, run: () => Promise<unknown>) => HTMLElement} Offer */
/** @typedef {(action: string, values: object) => Promise<unknown>} Order */

/** @type {Record<string, string>} */
const STATES = {
  missing: "The mirror disk is not plugged in.",
  checking: "The mirror disk is being checked.",
  released: "The mirror disk is released. It is used again when you next plug it in.",
};

/**
 * @param {Disk & { forMirrors?: boolean }} disk
 * @param {Offer} offer
 * @param {Order} order
 */
export const mirrorOffer = ({ id, forMirrors }, offer, order) => (forMirrors ? [offer("Use it for mirrors", () => order("mirror_disk", { id }))] : []);

/**
 * @param {Disk & { state: string, reason?: string }} disk
 * @param {Offer} offer
 * @param {Order} order
 * @returns {[string | Node, ...HTMLElement[]]}
 */
export function mirrorDiskParts(disk, offer, order) {
  const forget = offer("Stop using it for mirrors", () => order("release_mirror_disk", { forget: true }));
  if (disk.state !== "mounted") return [disk.reason ? report(disk.reason) : STATES[disk.state], forget];
  return [named(`The mirror disk is ${diskName(disk)}. Release it before you unplug it.`), offer("Release the mirror disk", () => order("release_mirror_disk", {})), forget];
}
