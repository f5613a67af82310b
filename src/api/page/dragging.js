// Drag and drop: entries move into a folder or to Removed, and files from outside are uploaded where they are dropped.

import { moveInto, remove } from "./actions.js";
import { at, items } from "./common.js";
import { showError } from "./controls.js";
import { can, isFolder, listing } from "./listing.js";
import { plain } from "./names.js";
import { here, placeOf } from "./places.js";
import { mayChange } from "./roles.js";
import { withSelection } from "./selection.js";
import { entryAt } from "./tiles.js";
import { dropped, upload } from "./uploads.js";

/** @typedef {import("./listing.js").Entry} Entry */
/** @typedef {{ element: Element, effect: "copy" | "move", run: () => unknown }} Drop */

const ENTRIES = "application/x-pinfold-entries";

/** @type {Entry[]} */
let dragged = [];

/**
 * The folder under the pointer: one in the list, one on the way to it, or else the one that is open.
 * @param {Element} target
 * @returns {{ element: Element, path: string[] } | null}
 */
function folderAt(target) {
  const entry = entryAt(target);
  if (entry && isFolder(entry)) return can(entry, "write") ? { element: target.closest("li"), path: entry.path } : null;
  const link = /** @type {HTMLAnchorElement} */ (target.closest("#crumbs a, #up, #places [href='#/files']"));
  if (link) return { element: link, path: placeOf(link.hash).path };
  return can(listing.folder, "write") ? { element: document.body, path: listing.path } : null;
}

/**
 * What letting go would do, if anything.
 * @param {DragEvent} event
 * @returns {Drop | null}
 */
function dropAt({ target, dataTransfer, ctrlKey, altKey }) {
  if (!(target instanceof Element) || here().place !== "files" || !mayChange() || document.querySelector(":modal")) return null;
  const folder = folderAt(target);
  if (dataTransfer.types.includes("Files")) {
    const run = async () => upload(await dropped([...dataTransfer.items].map((item) => item.webkitGetAsEntry()).filter(Boolean)), folder.path);
    return folder && { element: folder.element, effect: "copy", run: () => run().catch(showError) };
  }
  const entries = dragged;
  if (!dataTransfer.types.includes(ENTRIES) || !entries.length) return null;
  const mayRemove = entries.every((entry) => can(entry, "remove"));
  const trash = target.closest("#places [href='#/removed']");
  if (trash) return mayRemove ? { element: trash, effect: "move", run: () => remove(entries) } : null;
  const isItself = (/** @type {Entry} */ { path }) => path.every((name, depth) => name === folder.path[depth]);
  if (!folder || folder.element === document.body || entries.some(isItself)) return null;
  const effect = ctrlKey || altKey ? "copy" : "move";
  return effect === "copy" || mayRemove ? { element: folder.element, effect, run: () => moveInto(entries, folder.path, effect) } : null;
}

/** @param {Element} [element] */
function highlight(element) {
  for (const other of document.querySelectorAll(".dropping")) if (other !== element) other.classList.remove("dropping");
  element?.classList.add("dropping");
}

export function prepareDragging() {
  // With a finger, a long press selects instead.
  at("names").addEventListener("pointerdown", ({ target, pointerType }) => {
    const line = /** @type {HTMLElement} */ (target).closest("li");
    if (line) line.draggable = pointerType === "mouse" && mayChange();
  });
  at("names").addEventListener("dragstart", ({ target, dataTransfer }) => {
    const entry = entryAt(target);
    if (!entry) return;
    dragged = withSelection(entry);
    dataTransfer.setData(ENTRIES, String(dragged.length));
    dataTransfer.effectAllowed = "copyMove";
    at("dragged").textContent = dragged.length === 1 ? plain(entry.path.at(-1)) : items(dragged.length);
    dataTransfer.setDragImage(at("dragged"), 0, 0);
  });
  document.addEventListener("dragend", () => { dragged = []; highlight(); });
  document.addEventListener("dragleave", ({ relatedTarget }) => { if (!relatedTarget) highlight(); });
  const isOurs = (/** @type {DragEvent} */ { dataTransfer: { types }, target }) =>
    (types.includes("Files") || types.includes(ENTRIES)) && !(target instanceof Element && target.matches("[type=file]"));
  document.addEventListener("dragover", (event) => {
    if (!isOurs(event)) return;
    // Otherwise the browser would leave the page for the file.
    event.preventDefault();
    const drop = dropAt(event);
    event.dataTransfer.dropEffect = drop?.effect ?? "none";
    highlight(drop?.element);
  });
  document.addEventListener("drop", (event) => {
    if (!isOurs(event)) return;
    event.preventDefault();
    highlight();
    dropAt(event)?.run();
  });
}
