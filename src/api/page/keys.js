// The keys of a file manager.

import { moveInto, remove, rename } from "./actions.js";
import { at, items, make } from "./common.js";
import { agreed, toast } from "./controls.js";
import { can, listing } from "./listing.js";
import { folderLink, here } from "./places.js";
import { mayChange } from "./roles.js";
import { chosen, pick, select, selectAll } from "./selection.js";
import { entryAt } from "./tiles.js";

/** @typedef {import("./listing.js").Entry} Entry */

const HELP = [
  ["Arrows, Home, End", "Go to another item; with Shift, select it"],
  ["Enter", "Open"],
  ["Backspace", "Go up one folder"],
  ["Space", "Select"],
  ["Ctrl+A, Esc", "Select all, or none"],
  ["Ctrl+X, Ctrl+C, Ctrl+V", "Cut, copy and paste"],
  ["F2", "Rename"],
  ["Delete", "Remove"],
  ["Ctrl+Z", "Undo what the last message offers to"],
  ["/", "Search"],
];

/** @type {{ entries: Entry[], verb: "move" | "copy" } | null} */
let clipboard = null;

export function showKeys() {
  const rows = HELP.flatMap(([keys, effect]) => [make("dt", { textContent: keys }), make("dd", { textContent: effect })]);
  agreed(["Keyboard shortcuts"], "", make("dl", { className: "keys" }, ...rows), "On a Mac, use ⌘ for Ctrl.");
}

/** The selection, or else the entry that has the focus. */
const targets = () => (chosen().length ? chosen() : [entryAt(document.activeElement)].filter(Boolean));

/** @param {import("./listing.js").Action} action */
const allow = (action) => mayChange() && targets().length > 0 && targets().every((entry) => can(entry, action));

/** @param {KeyboardEvent} event */
function moveFocus({ key, shiftKey }) {
  const lines = /** @type {HTMLElement[]} */ ([...at("names").children]);
  const now = lines.findIndex((line) => line.contains(document.activeElement));
  const columns = lines.findIndex((line) => line.offsetTop > lines[0].offsetTop);
  const row = columns < 0 ? lines.length : columns;
  const step = { ArrowLeft: -1, ArrowRight: 1, ArrowUp: -row, ArrowDown: row, Home: -Infinity, End: Infinity }[key];
  const next = lines[now < 0 && key !== "End" ? 0 : Math.min(Math.max(now + step, 0), lines.length - 1)];
  if (!next) return;
  /** @type {HTMLElement} */ (next.firstChild).focus();
  if (!shiftKey) return;
  pick(entryAt(lines[now] ?? next), false, true);
  pick(entryAt(next), true, true);
}

/** @param {"move" | "copy"} verb */
function keep(verb) {
  clipboard = { entries: targets(), verb };
  toast(`${items(clipboard.entries.length)} to ${verb}: open a folder, and press Ctrl+V.`);
}

function paste() {
  const { entries, verb } = clipboard;
  if (verb === "move") clipboard = null;
  moveInto(entries, listing.path, verb);
}

/**
 * What a key does just now; nothing if it is the browser's.
 * @param {KeyboardEvent} event
 * @returns {(() => unknown) | false}
 */
function commandOf(event) {
  const key = event.key.length === 1 ? event.key.toLowerCase() : event.key;
  const [target, hasText] = [/** @type {Element} */ (event.target), !getSelection().isCollapsed];
  switch (`${event.ctrlKey || event.metaKey ? "Ctrl+" : ""}${event.altKey ? "Alt+" : ""}${key}`) {
    case "ArrowLeft": case "ArrowRight": case "ArrowUp": case "ArrowDown": case "Home": case "End":
      return () => moveFocus(event);
    case "Backspace": case "Alt+ArrowUp": case "Ctrl+ArrowUp":
      return listing.path.length > 0 && (() => location.assign(folderLink(listing.path.slice(0, -1))));
    case " ": return target.matches("#names .name") && (() => pick(entryAt(target), event.shiftKey));
    case "Ctrl+a": return selectAll;
    case "Escape": return () => select([]);
    case "Ctrl+x": return !hasText && allow("remove") && (() => keep("move"));
    case "Ctrl+c": return !hasText && mayChange() && targets().length > 0 && (() => keep("copy"));
    case "Ctrl+v": return Boolean(clipboard) && mayChange() && can(listing.folder, "write") && paste;
    case "F2": return allow("rename") && targets().length === 1 && (() => rename(targets()[0]));
    case "Delete": case "Ctrl+Backspace": return !event.repeat && allow("remove") && (() => remove(targets()));
    case "Ctrl+z": return () => document.getElementById("undo")?.click();
    case "/": return () => at("search").focus();
    case "?": return showKeys;
    default: return false;
  }
}

export function prepareKeys() {
  document.addEventListener("keydown", (event) => {
    const isTaken = /** @type {Element} */ (event.target).closest("input:not([type=checkbox]), [role=menu]") || document.querySelector(":modal");
    const command = !event.defaultPrevented && !isTaken && here().place === "files" && commandOf(event);
    if (!command) return;
    event.preventDefault();
    command();
  });
  // Firefox presses a button when Space is released, whatever became of the key going down.
  at("names").addEventListener("keyup", (event) => {
    if (event.key === " " && /** @type {Element} */ (event.target).matches(".name")) event.preventDefault();
  });
}
