// The folder that is open, or what a search finds in it. The board sorts; the page holds only the first entries, and asks for
// more when they are needed.

import { ask, route } from "./common.js";

/** @typedef {"write" | "rename" | "remove" | "manage"} Action */
/** @typedef {{ owner?: string, users: Record<string, string>, others: string }} Access */
/**
 * A file or folder as the API describes it, with `path`, the array of its names.
 * @typedef {{ name: string, path: string[], kind: string, cid: string, size: number, modified: string, can: Action[],
 *   category?: string, preview?: boolean, files?: number, quota?: number, access?: Access, mirror?: boolean }} Entry
 */
/** @typedef {Entry & { count: number, free?: number, next?: string }} Folder */
/** @typedef {{ column: string, isReversed: boolean }} Order */

/** Most entries that the board sends at a time. */
const LARGEST_PAGE = 5_000;

export const COLUMNS = { name: "Name", type: "Type", size: "Size", date: "Date" };

export const listing = {
  /** @type {string[]} */
  path: [],
  search: "",
  order: rememberedOrder(),
  /** @type {Folder | null} */
  folder: null,
  /** @type {Entry[]} */
  entries: [],
};

let current = new AbortController();
/** Each load continues where the one before has ended. */
let loads = Promise.resolve();
/**
 * A refresh that has not begun yet. Another one would ask for the same.
 * @type {{ count: number, done: Promise<void> } | null}
 */
let waiting = null;

/** @param {Entry} entry */
export const isFolder = (entry) => entry.kind === "directory";

/**
 * @param {Pick<Entry, "can"> | null} entry
 * @param {Action} action
 */
export const can = (entry, action) => Boolean(entry?.can.includes(action));

/** @returns {Order} */
function rememberedOrder() {
  const [column, direction] = (localStorage.order ?? "").split(" ");
  return { column: Object.hasOwn(COLUMNS, column) ? column : "name", isReversed: direction === "reverse" };
}

/**
 * Sorts by a column, or reverses the order if it is the current one. The newest and the largest come first.
 * @param {string} column
 */
export function sortBy(column) {
  const { order } = listing;
  const isReversed = column === order.column ? !order.isReversed : column === "date" || column === "size";
  localStorage.order = isReversed ? `${column} reverse` : column;
  restart({ order: { column, isReversed } });
}

/**
 * Changes what is listed. Loads that are under way fail with an `AbortError`.
 * @param {Partial<typeof listing>} change
 */
export function restart(change) {
  current.abort();
  [current, waiting] = [new AbortController(), null];
  Object.assign(listing, { entries: [] }, change);
}

/**
 * @param {number} count
 * @param {string | undefined} after
 * @param {AbortSignal} signal
 * @returns {Promise<[Folder, Entry[]]>}
 */
async function fetchPage(count, after, signal) {
  const { path, search, order } = listing;
  const query = new URLSearchParams({ format: "json", sort: order.column, reverse: String(order.isReversed),
    limit: String(Math.min(count, LARGEST_PAGE)), ...(search && { search }), ...(after && { after }) });
  const { entries, ...found } = await ask(`${route("files", path)}?${query}`, "GET", undefined, signal);
  signal.throwIfAborted();
  // During an upgrade, the cluster's name can pass to a board that sends neither `can` nor `count`.
  const usual = { can: found.writable ? ["write", "rename", "remove"] : [] };
  const placed = (/** @type {Entry} */ entry) => ({ ...usual, ...entry, path: isFolder(found) ? [...path, ...entry.name.split("/")] : path });
  return [{ ...usual, count: entries.length, ...found, path }, entries.map(placed)];
}

/**
 * Makes the listing hold `count` entries, or all that there are.
 * @param {number} count
 * @param {boolean} afresh Whether those that it has are asked for again.
 */
export function load(count, afresh) {
  if (afresh && waiting?.count >= count) return waiting.done;
  const { signal } = current;
  const run = async () => {
    if (waiting?.done === done) waiting = null;
    let { folder } = listing;
    const entries = new Map(afresh ? [] : listing.entries.map((entry) => [entry.name, entry]));
    while (!entries.size || (entries.size < count && folder.next)) {
      // Each page costs the board a pass over the folder, so pages grow.
      const [head, page] = await fetchPage(Math.max(count - entries.size, entries.size), entries.size ? folder.next : undefined, signal);
      folder = head;
      for (const entry of page) entries.set(entry.name, entry);
      if (!page.length) break;
    }
    signal.throwIfAborted();
    Object.assign(listing, { folder, entries: [...entries.values()] });
  };
  /** @type {Promise<void>} */
  const done = loads.then(run);
  if (afresh) waiting = { count, done };
  loads = done.catch(() => { /* The caller hears of it. */ });
  return done;
}
