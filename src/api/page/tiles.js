// One file or folder in the list. The style sheet makes it a tile or a row.

import { ask, button, bytes, make, moment, number, route } from "./common.js";
import { menu } from "./controls.js";
import { can, isFolder } from "./listing.js";
import { named, plain } from "./names.js";
import { folderLink } from "./places.js";
import { isVisual } from "./previews.js";
import { explainMissing, thumbnail } from "./thumbnails.js";

/** @typedef {import("./listing.js").Entry} Entry */

/** Entries of a folder among which its cover is looked for. */
const COVER_AMONG = 12;
/** Anything longer after the last dot is a part of the name. */
const EXTENSION = /[^/]\.([a-z\d]{1,7})$/i;

/** Sends the event `seen` to what comes near the screen. */
export const whenSeen = new IntersectionObserver((seen) => {
  for (const { target } of seen.filter((one) => one.isIntersecting)) target.dispatchEvent(new Event("seen"));
}, { rootMargin: "300px" });

/** @type {WeakMap<Element, Entry>} */
const entries = new WeakMap();

/**
 * The entry whose tile an event has happened in.
 * @param {EventTarget} target
 */
export const entryAt = (target) => (target instanceof Element ? entries.get(target.closest("#names > li")) : undefined);

/**
 * @param {string[]} path
 * @param {Entry} entry
 * @param {(image: HTMLImageElement) => void} onMissing
 */
function picture(path, { cid, preview }, onMissing) {
  const image = thumbnail(`${route("files", path)}?format=preview&of=${cid}${preview ? "-own" : ""}`);
  image.addEventListener("error", () => onMissing(image));
  return image;
}

/**
 * A folder shows one of its first pictures.
 * @param {HTMLElement} face
 * @param {string[]} path
 */
function cover(face, path) {
  whenSeen.observe(face);
  face.addEventListener("seen", async () => {
    whenSeen.unobserve(face);
    /** @type {{ entries: Entry[] }} */
    const inside = await ask(`${route("files", path)}?limit=${COVER_AMONG}`).catch(() => ({ entries: /** @type {Entry[]} */ ([]) }));
    const first = inside.entries.find((entry) => !isFolder(entry) && isVisual(entry.name));
    if (first) face.append(picture([...path, first.name], first, (image) => image.remove()));
  });
}

/** @param {Entry} entry */
function type(entry) {
  if (!isFolder(entry)) return entry.kind === "symlink" ? "Link" : entry.name.match(EXTENSION)?.[1].toUpperCase() ?? "File";
  const { access, files } = entry;
  const who = access && access.others !== "write" && (access.others === "none" && !Object.keys(access.users).length ? "private" : "restricted");
  return [files === 1 ? "1 file" : `${number(files)} files`, entry.mirror && "mirror", who].filter(Boolean).join(" · ");
}

/**
 * @param {Entry} entry
 * @param {() => void} view Opens it, if it is a file.
 * @param {() => object[]} choices
 * @returns {HTMLElement}
 */
export function tile(entry, view, choices) {
  const { name, path, size, quota } = entry;
  const face = make("span", { className: "face" });
  if (entry.files) cover(face, path);
  if (!isFolder(entry) && isVisual(name)) face.append(picture(path, entry, (image) => explainMissing(image, name, can(entry, "write"))));
  const open = isFolder(entry) ? make("a", { href: folderLink(path), draggable: false }) : button("", view);
  Object.assign(open, { className: "name", title: plain(name) }).append(face, named(name));
  const box = make("input", { type: "checkbox", value: name, ariaLabel: `Select ${plain(name)}` });
  const line = make("li", { className: isFolder(entry) ? "folder" : "file" }, open,
    make("small", {},
      make("span", { className: "type", textContent: type(entry) }),
      make("span", { className: "size", textContent: quota === undefined ? bytes(size) : `${bytes(size)} of ${bytes(quota)}` }),
      make("span", { className: "date", textContent: moment(entry.modified) })),
    make("label", { className: "pick" }, box),
    menu(`What to do with ${plain(name)}`, choices));
  if (entry.category) line.dataset.category = entry.category;
  entries.set(line, entry);
  return line;
}
