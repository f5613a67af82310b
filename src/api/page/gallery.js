// The files of the listing in the viewer, one after the other.

import { remove } from "./actions.js";
import { at, route } from "./common.js";
import { showError } from "./controls.js";
import { share } from "./links.js";
import { can, isFolder, listing, load } from "./listing.js";
import { supplyPreview } from "./previews.js";
import { showFile } from "./viewer.js";

/** @typedef {import("./listing.js").Entry} Entry */

const files = () => listing.entries.filter((entry) => !isFolder(entry));

/** @param {string} name */
const placeOf = (name) => files().findIndex((file) => file.name === name);

/** @param {Entry} entry */
export function view(entry) {
  const { name, path, cid, modified } = entry;
  const place = Math.max(placeOf(name), 0);
  // Folders come first, so all of them are known by now.
  const total = listing.folder.count - (listing.entries.length - files().length);
  /** @param {number} by */
  const step = async (by) => {
    if (place + by >= files().length) await load(listing.entries.length + 1, false).catch(showError);
    const now = placeOf(name);
    const other = files()[(now < 0 ? place : now) + by];
    if (other && at("viewer").hasAttribute("open")) view(other);
  };
  const removeAndGoOn = async () => {
    if (!(await remove([entry]))) return;
    await load(listing.entries.length, true).catch(showError);
    if (!at("viewer").hasAttribute("open")) return;
    const next = files()[place] ?? files().at(-1);
    if (next) view(next);
    else at("close").click();
  };
  /** @param {HTMLElement} shown */
  const onShown = (shown) => can(entry, "write") && supplyPreview(entry, shown);
  showFile({ name, modified, onShown, source: `${route("files", path)}?of=${cid}` }, place, total, {
    previous: place > 0 && (() => step(-1)),
    next: place + 1 < total && (() => step(1)),
    share: can(entry, "write") && (() => share({ file: path, cid: undefined, isFolder: false }, path.at(-1))),
    remove: can(entry, "remove") && removeAndGoOn,
  });
  // Everything outside of an open dialog is out of reach, and so would Undo be.
  if (!at("viewer").contains(at("toast"))) at("viewer").append(at("toast"));
}

export function prepareGallery() {
  at("viewer").addEventListener("close", () => {
    if (!at("viewer").hasAttribute("open")) at("dock").prepend(at("toast"));
  });
}
