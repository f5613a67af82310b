// Pins that are not in the file tree. The board searches and counts, and the page holds one page of them. The address has the
// filter: `#/pins?q=TEXT&state=failed&marked=true`.

import { ask, at, button, bytes, day, make, moment, number, onSearch, renewLines } from "./common.js";
import { attempt, menu, report } from "./controls.js";
import { named, plain } from "./names.js";
import { pinChoices, retryAll, unfetchedChoices } from "./pin-actions.js";
import { showPin } from "./pin-details.js";
import { addPins } from "./pin-form.js";
import { STATUSES, copiesOf, isComplete, pinPill, shortCid, titleOf } from "./pin-labels.js";
import { here } from "./places.js";
import { poller } from "./polling.js";

/** @typedef {import("./pin-labels.js").Pin} Pin */
/** @typedef {{ count: number, totals: Record<string, number>, scope: import("./pin-labels.js").Scope, results: Pin[] }} Page */

const PAGE = 50;

const search = /** @type {HTMLInputElement} */ (at("pin-search"));
const selectAll = /** @type {HTMLInputElement} */ (at("all-pins"));
const list = poller(load, () => here().place === "pins", (error) => at("no-pins").replaceChildren(report(error.message)));

/** @type {Page | undefined} */
let page;
/** @type {string[]} Where each page before this one has ended. */
let ends = [];
/** @type {Set<string>} */
let selected = new Set();

const filter = () => new URLSearchParams(location.hash.replace(/^[^?]*/, ""));
const chosen = () => page.results.filter(({ cid }) => selected.has(cid));

export const showPins = () => list.soon();

/** @param {string[]} newEnds */
function turnTo(newEnds) {
  [ends, selected] = [newEnds, new Set()];
  at("pins").ariaBusy = "true";
  list.now();
}

/**
 * @param {string} name
 * @param {string} value
 */
function setFilter(name, value) {
  const query = filter();
  if (value) query.set(name, value);
  else query.delete(name);
  history.replaceState(null, "", `#/pins?${query}`.replace(/\?$/, ""));
  turnTo([]);
}

/**
 * @param {AbortSignal} signal
 * @returns {Promise<boolean>}
 */
async function load(signal) {
  const { q = "", state = "", marked = "" } = Object.fromEntries(filter());
  const status = Object.hasOwn(STATUSES, state) ? state : "";
  // The end of a shortened CID tells more than its start.
  const text = q.trim().replace(/^\w{8}…(?=\w{8}$)/, "");
  const query = new URLSearchParams({ search: text, status, marked, before: ends.at(-1) ?? "", limit: `${PAGE}` });
  page = await ask(`pins/search?${query}`, "GET", undefined, signal);
  const { results, totals, count } = page;
  if (!results.length && ends.pop()) return load(signal);
  const all = Object.values(totals).reduce((sum, one) => sum + one);
  showFilters(all, status, Boolean(marked));
  renewLines(at("pins"), results, (/** @type {Pin} */ pin) => `${pin.cid} ${pin.created}`, row);
  at("pins").ariaBusy = "false";
  const empty = text || status || marked ? "No pin matches." : "There are no pins yet. Pin a CID, and the boards fetch its content and keep it.";
  at("no-pins").replaceChildren(results.length ? "" : make("p", { className: "quiet" }, empty));
  at("retry-pins").hidden = status !== "failed" || Boolean(text || marked);
  at("unfetched-pins").hidden = at("retry-pins").hidden;
  const total = totals[status] ?? all;
  at("pin-range").textContent = `${number(total - count + 1)}–${number(total - count + results.length)} of ${number(total)}`;
  at("newer-pins").toggleAttribute("disabled", !ends.length);
  at("older-pins").toggleAttribute("disabled", count <= results.length);
  at("pin-pages").hidden = !ends.length && count <= results.length;
  showSelection();
  return totals.queued + totals.pinning > 0 || !results.every(isComplete);
}

/**
 * @param {number} all
 * @param {string} status
 * @param {boolean} isMarked
 */
function showFilters(all, status, isMarked) {
  const filters = Object.entries({ "": "All", ...STATUSES })
    .map(([value, label]) => ({ label, count: number(page.totals[value] ?? all), name: "state", value, isOn: value === status }));
  if (isMarked || page.scope === "marked") filters.push({ label: "Public", count: "", name: "marked", value: isMarked ? "" : "true", isOn: isMarked });
  renewLines(at("pin-filters"), filters, (/** @type {typeof filters[0]} */ { label }) => label, (/** @type {typeof filters[0]} */ one) =>
    make("span", {}, button(`${one.label} ${one.count}`.trim(), () => setFilter(one.name, one.value), { ariaPressed: `${one.isOn}` })));
}

function showSelection() {
  const pins = chosen();
  selected = new Set(pins.map(({ cid }) => cid));
  for (const box of at("pins").querySelectorAll("input")) box.checked = selected.has(box.value);
  selectAll.checked = pins.length === page.results.length;
  selectAll.indeterminate = pins.length > 0 && !selectAll.checked;
  at("pin-selection").hidden = !page.results.length;
  at("pin-selection").classList.toggle("active", pins.length > 0);
  at("selected-pins").textContent = pins.length ? `${number(pins.length)} selected` : "Select all";
}

/** @param {Pin} pin */
function row(pin) {
  const title = titleOf(pin);
  const box = make("input", { type: "checkbox", value: pin.cid, ariaLabel: `Select ${plain(title)}` });
  box.onchange = () => {
    if (!selected.delete(pin.cid)) selected.add(pin.cid);
    showSelection();
  };
  const notes = [pin.name && shortCid(pin.cid), pin.claim === "file" && "a file", pin.public && "public", pin.expires && `until ${day(pin.expires)}`,
    pin.replaced_by && `replaced; kept until ${shortCid(pin.replaced_by)} has its copies`];
  return make("li", { className: "pin-row" }, make("label", { className: "check" }, box),
    make("div", {}, make("button", { type: "button", className: "link name", onclick: () => showPin(pin) }, named(title)),
      make("span", { className: "quiet" }, notes.filter(Boolean).join(" · "))),
    make("div", { className: "pin-columns quiet" }, pinPill(pin),
      make("span", { className: pin.status === "pinned" && !isComplete(pin) ? "state" : "" }, copiesOf(pin)),
      make("span", {}, pin.size === null ? "" : bytes(pin.size)), make("time", { title: moment(pin.created) }, day(pin.created))),
    menu(`What to do with ${plain(title)}`, () => pinChoices([pin])));
}

export function preparePins() {
  const readSearch = () => { search.value = filter().get("q") ?? ""; };
  readSearch();
  addEventListener("hashchange", () => { readSearch(); turnTo([]); });
  onSearch(search, () => { if (here().place === "pins") setFilter("q", search.value); });
  selectAll.onchange = () => {
    selected = new Set(selectAll.checked ? page.results.map(({ cid }) => cid) : []);
    showSelection();
  };
  at("pin-selection").append(menu("Actions", () => pinChoices(chosen()), "wide"));
  at("add-pin").onclick = () => (page ? addPins(page.scope, search.value) : attempt(async () => addPins((await ask("pins/search?limit=1")).scope, search.value)));
  at("unfetched-pins").append(menu("Never fetched", unfetchedChoices, "wide"));
  at("retry-pins").onclick = retryAll;
  at("newer-pins").onclick = () => { turnTo(ends.slice(0, -1)); scrollTo(0, 0); };
  at("older-pins").onclick = () => { turnTo([...new Set([...ends, page.results.at(-1).created])]); scrollTo(0, 0); };
}
