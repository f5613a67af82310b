// The places that the boards allow for backups. Asking wakes their disks, so only dialogs do.

import { ask, at } from "./common.js";
import { toast } from "./controls.js";

/** @typedef {{ number: number, taken: string | null, complete: boolean, accounts: boolean, own: boolean }} Backup */
/** @typedef {{ path: string, backups: Backup[] }} BackupFolder */
/** @typedef {{ peer: string, peername: string, role: string, connected: boolean }} Board */
/** @typedef {{ board: Board, path: string, error: string | null, free_bytes: number, same_disk: boolean, folders: BackupFolder[] }} Place */

export const HOW_TO_ADD = "Plug a USB disk into a board. If that runs the card image, choose the disk for backups under “This board” on its page. "
  + "Otherwise mount the disk, add its folder to `cluster.backup_places` there, and restart pinfold.";

/**
 * With a sentence for each board or place that cannot take backups.
 * @returns {Promise<{ places: Place[], problems: string[] }>}
 */
export async function findPlaces() {
  toast("Looking at the disks …");
  /** @type {{ members: Board[] }} */
  const { members } = await ask("health/consensus");
  /** @type {string[]} */
  const problems = [];
  const found = await Promise.all(members.filter(({ role }) => role !== "witness").map(async (board) => {
    try {
      if (!board.connected) throw new Error("it does not answer");
      /** @type {Omit<Place, "board">[]} */
      const places = await ask(`backups/${board.peer}/places`);
      problems.push(...places.filter(({ error }) => error).map(({ error }) => `${board.peername}: ${error}`));
      return places.map((place) => ({ ...place, board }));
    } catch (error) {
      problems.push(`${board.peername}: ${error.message}`);
      return [];
    }
  }));
  at("toast").replaceChildren();
  return { places: found.flat(), problems };
}
