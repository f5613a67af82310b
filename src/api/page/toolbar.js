// What stands above the list: the way to the folder, its totals, the buttons, and the column headings.

import { choices, makeFolder } from "./actions.js";
import { at, button, bytes, items, make } from "./common.js";
import { menu } from "./controls.js";
import { showKeys } from "./keys.js";
import { can, COLUMNS, listing } from "./listing.js";
import { named } from "./names.js";
import { folderLink } from "./places.js";
import { selectAll } from "./selection.js";

const LAYOUTS = { auto: "Tiles for pictures", list: "Always a list", tiles: "Always tiles" };

/** Whether the open folder is mostly pictures. It is judged once, so that the layout does not change under a person's hand. */
let isAlbum = /** @type {boolean | null} */ (null);

const layout = () => (Object.hasOwn(LAYOUTS, localStorage.layout) ? localStorage.layout : "auto");

function showLayout() {
  const isList = layout() === "list" || (layout() === "auto" && !isAlbum);
  at("names").classList.toggle("rows", isList);
  at("columns").hidden = !isList || !listing.entries.length;
}

export function showCrumbs() {
  const { path } = listing;
  const above = ["Files", ...path].slice(0, -1).map((name, depth) =>
    make("span", { className: "above" }, make("a", { href: folderLink(path.slice(0, depth)), draggable: false }, named(name)), " / "));
  at("crumbs").replaceChildren(...above, named(path.at(-1) ?? "Files"));
  Object.assign(at("up"), { hidden: !path.length, href: folderLink(path.slice(0, -1)) });
  isAlbum = null;
}

export function showToolbar() {
  renewFolderMenu();
  const { folder, entries, search, order } = listing;
  const totals = !folder ? [] : search ? [`${items(folder.count)} found`]
    : [items(folder.count), folder.size && bytes(folder.size), folder.free !== undefined && `${bytes(folder.free)} free`];
  at("totals").textContent = totals.filter(Boolean).join(" · ");
  if (folder) at("inside").classList.toggle("fixed", !can(folder, "write"));
  for (const heading of at("columns").querySelectorAll("button")) {
    const direction = order.isReversed ? "descending" : "ascending";
    heading.dataset.order = heading.value === order.column ? direction : "";
    heading.ariaLabel = `Sort by ${heading.value}${heading.dataset.order && `, now ${direction}`}`;
  }
  if (entries.length) isAlbum ??= 2 * entries.filter(({ category }) => category === "image" || category === "video").length > entries.length;
  showLayout();
}

const additions = () => [
  { text: "Upload files", run: () => at("files").click(), changes: true },
  { text: "Upload a folder", run: () => at("folder").click(), changes: true },
];
const newFolder = () => ({ text: "New folder", run: () => makeFolder(listing.path), changes: true });

/** The menu of the folder that is open. */
export function folderChoices() {
  const { folder, entries } = listing;
  return [...(entries.length ? [{ text: "Select all", run: selectAll }] : []), ...(folder ? choices(folder, true) : []),
    ...(matchMedia("(pointer: coarse)").matches ? [] : [{ text: "Keyboard shortcuts", run: showKeys }])];
}

const folderMenu = menu("What to do with this folder", folderChoices);

/** Opens the folder's menu again if it was opened before the folder had loaded. */
function renewFolderMenu() {
  const shown = folderMenu.querySelector("[role=menu]");
  if (!shown || shown.textContent === folderChoices().map(({ text }) => text).join("")) return;
  const opener = folderMenu.querySelector("button");
  opener.click();
  opener.click();
}

/** What a right click beside the entries offers. */
export const backgroundChoices = () => [...(can(listing.folder, "write") ? [newFolder(), ...additions()] : []), ...folderChoices()];

/** @param {(column: string) => void} sort */
function viewChoices(sort) {
  const { column, isReversed } = listing.order;
  return [
    ...Object.keys(COLUMNS).map((key) => ({ text: `Sort by ${key}`, checked: key === column, run: () => key !== column && sort(key) })),
    { text: "Reverse order", checked: isReversed, run: () => sort(column), endsGroup: true },
    ...Object.entries(LAYOUTS).map(([key, text]) => ({ text, checked: key === layout(), run: () => { localStorage.layout = key; showLayout(); } })),
  ];
}

/** @param {(column: string) => void} sort */
export function prepareToolbar(sort) {
  // A phone has no room for a button of its own.
  const add = menu("Upload", () => [...additions(), ...(at("new-folder").offsetParent ? [] : [newFolder()])], "icon wide add main");
  add.classList.add("changes", "writes");
  at("new-folder").before(add);
  at("new-folder").onclick = newFolder().run;
  at("where").append(menu("Sort and view", () => viewChoices(sort), "icon sort"), folderMenu);
  at("columns").append(...Object.entries(COLUMNS).map(([value, text]) => button(text, () => sort(value), { value, className: value })));
}
