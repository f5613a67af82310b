// A folder of the file tree, or what a search finds in it.

import { choices, download, makeFolder, move, remove } from "./actions.js";
import { ask, at, button, bytes, latest, make, moment, number, onSearch, order, renewLines, route } from "./common.js";
import { menu } from "./controls.js";
import { named, plain } from "./names.js";
import { folderLink, here } from "./places.js";
import { isFilm, isVisual } from "./previews.js";
import { viewFiles } from "./viewer.js";

/** Tiles that are added at a time: a browser takes seconds to lay out ten thousand. */
const PAGE = 300;
const MOST_FOUND = 2_000;
/** Entries of a folder among which its cover is looked for. */
const COVER_AMONG = 12;

const list = latest();
const selected = new Set();
/** The folder and its entries as the API describes them, each with `path`, the array of its names. */
let folder = null;
let entries = [];
let shown = PAGE;
let lastPicked = null;

const isFolder = (entry) => entry.kind === "directory";

export async function showFiles() {
  const { path } = here();
  if (folder?.path.join("/") !== path.join("/")) enter(path);
  const search = at("search").value.trim();
  let nothing = search ? "Nothing here has this in its name." : "Nothing here yet. Add files, or drop them on this page.";
  try {
    const found = await list(`${route("files", path)}?${new URLSearchParams({ format: "json", ...(search && { search, limit: MOST_FOUND }) })}`);
    folder = { ...found, path };
    entries = found.entries.map((entry) => ({ ...entry, path: isFolder(found) ? [...path, ...entry.name.split("/")] : path }));
    entries.sort((one, other) => isFolder(other) - isFolder(one) || order.compare(one.name, other.name));
    at("inside").classList.toggle("fixed", !found.writable);
  } catch (error) {
    // What is shown stays while the board restarts.
    if (error.status) entries = [];
    nothing = error.message;
  }
  const more = search && entries.length === MOST_FOUND ? "There are more: type a longer word." : "";
  at("nothing").replaceChildren(...[entries.length ? more : named(nothing)].filter(Boolean));
  showTiles();
}

function enter(path) {
  [folder, entries, shown, at("search").value] = [{ path }, [], PAGE, ""];
  selected.clear();
  at("names").replaceChildren();
  at("crumbs").replaceChildren(...["Files", ...path].flatMap((name, depth) =>
    (depth < path.length ? [make("a", { href: folderLink(path.slice(0, depth)) }, named(name)), " / "] : [named(name)])));
}

function showTiles() {
  renewLines(at("names"), entries.slice(0, shown), (entry) => entry.name, tile);
  at("more").hidden = shown >= entries.length;
  at("more").textContent = `Show more of ${number(entries.length - shown)} others`;
  showSelection();
}

function picture(path, { cid, preview }) {
  const src = `${route("files", path)}?format=preview&of=${cid}${preview ? "-own" : ""}`;
  return make("img", { alt: "", loading: "lazy", src, onerror() { this.remove(); } });
}

const whenSeen = new IntersectionObserver((seen) => {
  for (const { target } of seen.filter((one) => one.isIntersecting)) target.dispatchEvent(new Event("seen"));
}, { rootMargin: "300px" });

/** A folder shows one of its first pictures. */
function cover(face, path) {
  whenSeen.observe(face);
  face.addEventListener("seen", async () => {
    whenSeen.unobserve(face);
    const inside = await ask(`${route("files", path)}?limit=${COVER_AMONG}`).catch(() => null);
    const first = inside?.entries.find((entry) => !isFolder(entry) && isVisual(entry.name));
    if (first) face.append(picture([...path, first.name], first));
  });
}

function about(entry) {
  if (!isFolder(entry)) return bytes(entry.size);
  const { access, files, quota, size } = entry;
  const who = access && access.others !== "write" && (access.others === "none" && !Object.keys(access.users).length ? "private" : "restricted");
  return [files === 1 ? "1 file" : `${number(files)} files`, quota !== undefined && `${bytes(size)} of ${bytes(quota)}`, who].filter(Boolean).join(" · ");
}

function tile(entry) {
  const { name, path } = entry;
  const face = make("span", { className: "face" });
  if (entry.files) cover(face, path);
  if (!isFolder(entry) && isVisual(name)) face.append(picture(path, entry));
  const open = isFolder(entry) ? make("a", { href: folderLink(path) }) : button("", () => {
    const files = entries.filter((one) => !isFolder(one)).map((one) => ({ name: one.name, source: `${route("files", one.path)}?of=${one.cid}` }));
    viewFiles(files, files.findIndex((one) => one.name === name));
  });
  Object.assign(open, { className: "name", title: plain(name) }).append(face, named(name));
  const box = make("input", { type: "checkbox", value: name, ariaLabel: `Select ${plain(name)}`, onclick: (event) => pick(name, event) });
  return make("li", { className: isFolder(entry) ? "folder" : `file${isFilm(name) ? " film" : ""}` }, open,
    make("small", { textContent: about(entry) }),
    make("small", { className: "when", textContent: moment(entry.modified) }),
    make("label", { className: "pick" }, box),
    menu(`What to do with ${plain(name)}`, () => choices(entry, folder.writable)));
}

/** With Shift, everything from the last pick on follows. */
function pick(name, event) {
  const ends = [name, event.shiftKey ? lastPicked : name].map((end) => entries.findIndex((one) => one.name === end)).filter((end) => end >= 0);
  for (const one of entries.slice(Math.min(...ends), Math.max(...ends) + 1)) selected[event.target.checked ? "add" : "delete"](one.name);
  lastPicked = name;
  showSelection();
}

const chosen = () => entries.filter((entry) => selected.has(entry.name));

function select(some) {
  selected.clear();
  for (const { name } of some) selected.add(name);
}

function showSelection() {
  select(chosen());
  for (const box of at("names").querySelectorAll("input")) box.checked = selected.has(box.value);
  at("selection").hidden = !selected.size;
  at("selection").firstChild.textContent = `${number(selected.size)} selected`;
}

function layOut(asList) {
  at("names").classList.toggle("rows", asList);
  at("layout").textContent = asList ? "Tiles" : "List";
  localStorage.layout = asList ? "list" : "tiles";
}

export function prepareFiles() {
  const writes = { className: "changes writes" };
  at("selection").append(make("span", { role: "status" }),
    button("All", () => { select(entries); showSelection(); }, { ariaLabel: "Select all" }),
    button("None", () => { select([]); showSelection(); }, { ariaLabel: "Select none" }),
    button("Download", () => download(folder, selected.size === entries.length && !at("search").value ? [] : chosen())),
    button("Move", () => move(chosen()), writes),
    button("Remove", () => remove(chosen()), writes));
  at("where").append(menu("What to do with this folder", () => choices(folder, folder.writable, true)));
  at("new-folder").onclick = () => makeFolder(here().path);
  at("layout").onclick = () => layOut(!at("names").classList.contains("rows"));
  layOut(localStorage.layout === "list");
  for (const event of ["click", "seen"]) at("more").addEventListener(event, () => { shown += PAGE; showTiles(); });
  whenSeen.observe(at("more"));
  onSearch(at("search"), showFiles);
}
