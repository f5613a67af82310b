// What a card's pages say about a disk before it is erased.

import { bytes, make, moment, number } from "./common.js";
import { named } from "./names.js";

/**
 * @typedef {object} Disk
 * @property {number} id
 * @property {string} model
 * @property {number} size
 * @property {string[]} holds The labels or types of its file systems.
 * @property {{ count: number, newest: string | null, complete: boolean }} [backups] An older `pinfold-card` does not look.
 */

/** @param {Disk} disk */
export const hasBackups = ({ backups }) => Boolean(backups?.count);

/** @param {Disk} disk */
export const diskName = ({ model, size }) => `${model}, ${bytes(size)}`;

/**
 * A sentence about a disk that has backups.
 * @param {Disk} disk
 */
export function backupsOn({ backups: { count, newest } }) {
  if (count === 1) return `It holds a pinfold backup${newest ? ` from ${moment(newest)}` : ""}.`;
  return `It holds ${number(count)} pinfold backups${newest ? `, the newest from ${moment(newest)}` : ""}.`;
}

/**
 * Paragraphs on what erasing a disk destroys.
 * @param {Disk} disk
 * @returns {HTMLElement[]}
 */
export function erasing(disk) {
  const { holds, backups } = disk;
  const erased = make("p", {}, "Everything on this disk is erased", ...(holds.length ? [", including ", named(holds.join(", "))] : []), ".");
  if (hasBackups(disk)) return [make("p", {}, make("strong", {}, "This is a backup disk."), ` ${backupsOn(disk)}`), erased];
  if (holds.includes("pinfold-content")) {
    const why = " They may be the only copies. If it is this board's disk, wait until it has been checked, or restart the board.";
    return [make("p", {}, make("strong", {}, "This disk has a board's files."), why), erased];
  }
  return backups?.complete ? [erased] : [make("p", {}, "The board could not search all of this disk, so it may hold backups."), erased];
}
