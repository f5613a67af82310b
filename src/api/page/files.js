// A folder of the file tree, or what a search finds in it.

import { choices } from "./actions.js";
import { at, number, onSearch, renewLines } from "./common.js";
import { contextMenu } from "./controls.js";
import { prepareDragging } from "./dragging.js";
import { prepareGallery, view } from "./gallery.js";
import { prepareKeys } from "./keys.js";
import { can, listing, load, restart, sortBy } from "./listing.js";
import { findLostFiles, markLostFiles } from "./lost-marks.js";
import { named } from "./names.js";
import { here } from "./places.js";
import { choicesFor, chosen, prepareSelection, select, usesTouch, withSelection } from "./selection.js";
import { entryAt, tile, whenSeen } from "./tiles.js";
import { backgroundChoices, prepareToolbar, showCrumbs, showToolbar } from "./toolbar.js";

/** Tiles that are added at a time: a browser takes seconds to lay out ten thousand. */
const PAGE = 100;

let shown = PAGE;
let isEntered = false;

export async function showFiles() {
  const { path } = here();
  if (!isEntered || listing.path.join("/") !== path.join("/")) enter(path);
  const search = at("search").value.trim();
  if (search !== listing.search) {
    restart({ search });
    shown = PAGE;
  }
  await showEntries(true);
}

/** @param {boolean} afresh Whether the entries that the page has are asked for again. */
async function showEntries(afresh) {
  let failure = "";
  try {
    // A selection can reach beyond the tiles.
    await load(Math.max(shown, chosen().length ? listing.entries.length : 0), afresh);
  } catch (error) {
    if (error.name === "AbortError") return;
    // What is shown stays while the board restarts.
    if (error.status) restart({ folder: null });
    failure = error.message;
  }
  const { folder, entries, search, path } = listing;
  const isNew = !failure && !search && !path.length && folder.files === 0 && can(folder, "write");
  const nothing = failure || (search ? "No name matches." : can(folder, "write") ? "Nothing here yet. Upload files, or drop them on this page." : "This folder is empty.");
  at("welcome").hidden = !isNew;
  at("nothing").replaceChildren(...(entries.length || isNew ? [] : [named(nothing)]));
  showToolbar();
  showTiles();
}

/** @param {string[]} path */
function enter(path) {
  [isEntered, shown, at("search").value] = [true, PAGE, ""];
  restart({ path, search: "", folder: null });
  at("welcome").hidden = true;
  at("nothing").replaceChildren();
  showCrumbs();
  showToolbar();
  showTiles();
  findLostFiles();
  scrollTo(0, 0);
}

function showTiles() {
  const list = at("names");
  const focused = [...list.children].findIndex((line) => line.contains(document.activeElement));
  const entries = listing.entries.slice(0, shown);
  renewLines(list, entries, (entry) => entry.name, (entry) => tile(entry, () => view(entry), () => choices(entry)));
  markLostFiles();
  // The keys go on from where an entry has gone.
  if (focused >= 0 && !list.contains(document.activeElement)) (list.children[focused] ?? list.lastChild)?.firstChild.focus({ preventScroll: true });
  const others = listing.folder?.next || listing.entries.length > shown ? listing.folder.count - entries.length : 0;
  at("more").hidden = others <= 0;
  at("more").textContent = `Show more of ${number(others)} others`;
  // An observer reports only changes, and the button may still be near the screen.
  whenSeen.unobserve(at("more"));
  whenSeen.observe(at("more"));
  select(chosen());
}

/** @param {string} column */
function sort(column) {
  sortBy(column);
  shown = PAGE;
  showEntries(true);
}

/** @param {MouseEvent} event */
function onRightClick(event) {
  const entry = entryAt(event.target);
  // Shift leaves the browser its own menu.
  if ((event.shiftKey && event.button === 2) || (!entry && event.target.closest("input, a, button, #where, #welcome"))) return;
  event.preventDefault();
  if (usesTouch()) return;
  contextMenu(event, entry ? choicesFor(withSelection(entry)) : backgroundChoices());
}

export function prepareFiles() {
  prepareToolbar(sort);
  prepareSelection();
  prepareGallery();
  prepareDragging();
  prepareKeys();
  at("names").parentNode.addEventListener("contextmenu", onRightClick);
  for (const event of ["click", "seen"]) at("more").addEventListener(event, () => { shown += PAGE; showEntries(false); });
  onSearch(at("search"), showFiles);
  // A request to a board that has gone would hold up all later ones.
  document.addEventListener("answering", () => restart({ entries: listing.entries }));
}
