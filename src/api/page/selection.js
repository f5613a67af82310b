// Which entries are selected: by their check boxes, with Ctrl and Shift, or after a long press.

import { choices, download, move, remove } from "./actions.js";
import { at, button, make, number } from "./common.js";
import { menu, showError } from "./controls.js";
import { can, listing, load } from "./listing.js";
import { entryAt } from "./tiles.js";

/** @typedef {import("./listing.js").Entry} Entry */

/** A finger that rests this many milliseconds, within this many pixels, selects. */
const LONG_PRESS = 500;
const SLACK = 10;

/** @type {Set<string>} */
const selected = new Set();
/** The name from which Shift extends the selection. */
let anchor = "";
let isTouch = false;

export const chosen = () => listing.entries.filter((entry) => selected.has(entry.name));

/**
 * What an action on an entry is about: the selection if the entry is in it, otherwise the entry alone.
 * @param {Entry} entry
 */
export const withSelection = (entry) => (selected.has(entry.name) ? chosen() : [entry]);

/** Whether the last press was a finger's. */
export const usesTouch = () => isTouch;

/** @param {Entry[]} entries */
export function select(entries) {
  selected.clear();
  for (const { name } of entries) selected.add(name);
  for (const box of at("names").querySelectorAll("input")) box.checked = selected.has(box.value);
  at("inside").classList.toggle("selecting", selected.size > 0);
  at("selection").hidden = !selected.size;
  at("selection").querySelector("[role=status]").textContent = `${number(selected.size)} selected`;
  const mayRemove = entries.every((entry) => can(entry, "remove"));
  for (const action of at("selection").querySelectorAll(".changes")) action.toggleAttribute("hidden", !mayRemove);
}

/** Includes the entries that the page has not asked for yet. */
export async function selectAll() {
  await load(Infinity, false).then(() => select(listing.entries), showError);
}

/**
 * @param {Entry} entry
 * @param {boolean} isRange Whether everything from the last pick on follows.
 * @param {boolean} isSelected
 */
export function pick({ name }, isRange, isSelected = !selected.has(name)) {
  const { entries } = listing;
  const ends = [name, isRange ? anchor : name].map((end) => entries.findIndex((one) => one.name === end)).filter((end) => end >= 0);
  for (const one of entries.slice(Math.min(...ends), Math.max(...ends) + 1)) selected[isSelected ? "add" : "delete"](one.name);
  anchor = name;
  select(chosen());
}

/** @param {Entry[]} entries */
function downloadSome(entries) {
  const { folder, search } = listing;
  download(folder, !search && entries.length > 1 && entries.length === folder.count ? [] : entries);
}

/**
 * The menu of one entry or several.
 * @param {Entry[]} entries
 */
export function choicesFor(entries) {
  if (entries.length === 1) return choices(entries[0]);
  const mayRemove = entries.every((entry) => can(entry, "remove"));
  return [
    { text: "Download", run: () => downloadSome(entries) },
    mayRemove && { text: "Move", run: () => move(entries), changes: true },
    { text: "Copy", run: () => move(entries, "copy"), changes: true },
    mayRemove && { text: "Remove", run: () => remove(entries), changes: true },
  ].filter(Boolean);
}

function watchPresses() {
  const list = at("names");
  /** @type {{ timer: number, x: number, y: number } | null} */
  let press = null;
  let wasLong = false;
  const release = () => { clearTimeout(press?.timer); press = null; };
  document.addEventListener("keydown", () => { [isTouch, wasLong] = [false, false]; }, { capture: true });
  document.addEventListener("pointerdown", ({ pointerType, target, clientX: x, clientY: y }) => {
    const entry = entryAt(target);
    release();
    [isTouch, wasLong] = [pointerType === "touch", false];
    if (isTouch && entry) press = { x, y, timer: setTimeout(() => { wasLong = true; pick(entry, selected.size > 0, true); }, LONG_PRESS) };
  });
  list.addEventListener("pointermove", ({ clientX, clientY }) => {
    if (press && Math.hypot(clientX - press.x, clientY - press.y) > SLACK) release();
  });
  for (const end of ["pointerup", "pointercancel"]) document.addEventListener(end, release);
  list.addEventListener("click", (event) => {
    const [target, entry] = [/** @type {Element} */ (event.target), entryAt(event.target)];
    if (!entry) return;
    const isBox = target.matches("input");
    const picks = isBox || (!target.closest(".menu, .pick") && (event.ctrlKey || event.metaKey || event.shiftKey || (isTouch && selected.size > 0)));
    // Lifting the finger after a long press is no tap.
    if (wasLong || (picks && !isBox)) {
      event.preventDefault();
      event.stopPropagation();
    }
    if (picks && !wasLong) pick(entry, event.shiftKey);
    wasLong = false;
  }, { capture: true });
}

export function prepareSelection() {
  const action = (/** @type {string} */ text, /** @type {string} */ className, /** @type {() => void} */ run) =>
    button(text, run, { className, title: text });
  at("selection").append(
    action("Select none", "icon close", () => select([])),
    make("span", { role: "status" }),
    action("Select all", "icon wide all", selectAll),
    action("Download", "icon wide download", () => downloadSome(chosen())),
    action("Move", "icon wide move changes", () => move(chosen())),
    action("Remove", "icon wide remove changes", () => remove(chosen())),
    menu("More for the selection", () => choicesFor(chosen())));
  watchPresses();
}
