// For admins: deciding about content that a board has from a former cluster.

import { ask, button, bytes, changed, items, make } from "./common.js";
import { report, sentence, showForm } from "./controls.js";
import { named } from "./names.js";

/** @typedef {{ cid: string, name: string, size: number | null }} Leftover */

/**
 * @param {Leftover} leftover
 * @param {Set<string>} kept Gets its CID once it is pinned.
 */
function row({ cid, name, size }, kept) {
  const label = make("div", { className: "name" }, named(name || cid || "Content that may be private"), size === null ? "" : ` (${bytes(size)})`);
  const keep = button("Keep", () => ask(`pins/${cid}?name=${encodeURIComponent(name)}`, "POST")
    .then(() => kept.add(cid))
    .then(() => keep.replaceWith("Kept under Pins"), (/** @type {Error} */ error) => label.append(report(error.message))));
  return make("li", { className: "row" }, label, ...(cid ? [keep] : []));
}

export async function reviewLeftovers() {
  /** @type {{ count: number, pins: Leftover[], handles: string[] }[]} */
  const boards = await ask("leftovers");
  const pins = boards.flatMap((board) => board.pins);
  const unlisted = boards.reduce((sum, board) => sum + board.count, 0) - pins.length;
  /** @type {Set<string>} */
  const kept = new Set();
  const deleteRest = async () => {
    for (const board of boards) {
      await ask("leftovers/delete", "POST", JSON.stringify(board.handles.filter((_, n) => !kept.has(board.pins[n].cid))));
    }
  };
  showForm(["Left over from a former cluster"], "Delete the rest for good", [
    sentence("This content is not among your files, and may exist nowhere else."),
    make("ul", {}, ...pins.map((pin) => row(pin, kept))),
    ...(unlisted ? [sentence(`Not shown, and left for the next review: ${items(unlisted)}.`)] : []),
    ...(pins.some((pin) => !pin.cid) ? [sentence("To save private content, run `pinfold leftovers` on a board.")] : []),
  ], () => deleteRest().then(changed));
}
