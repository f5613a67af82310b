// Pins that are not in the file tree, by name.

import { ask, at, bytes, day, make, moment, number, onSearch, renewLines } from "./common.js";
import { agreed, menu } from "./controls.js";
import { share } from "./links.js";
import { named, plain } from "./names.js";
import { showVersions } from "./versions.js";
import { browse } from "./browse.js";

const PAGE = 50;
const PAGE_AFTER = 200;
const LOOKED_EVERY = 120_000;

let asked = new AbortController();
let last = [];
let pages = 0;

/** Asks for the names anew, or for further ones. */
export async function showPins(more = false) {
  asked.abort();
  const { signal } = asked = new AbortController();
  const query = new URLSearchParams({ pins: true, limit: more ? PAGE_AFTER : PAGE });
  const search = at("pin-search").value;
  if (search) query.set("search", search);
  if (more && last.length) query.set("before", last[last.length - 1].created);
  at("pins").ariaBusy = "true";
  try {
    const { count, results } = await ask(`names?${query}`, "GET", undefined, signal);
    pages = more ? pages + 1 : 1;
    last = more ? [...last, ...results] : results;
    if (more) {
      const lines = results.map(row);
      at("pins").append(...lines);
      lines[0]?.querySelector("button").focus({ preventScroll: true });
    } else {
      renewLines(at("pins"), results, (item) => `${item.cid} ${item.created}`, row);
    }
    if (!last.length) at("pins").append(make("li", { className: "quiet", textContent: search ? "Nothing has this in its name." : "There are no pins." }));
    const left = count - results.length;
    at("more-pins").hidden = left <= 0;
    at("more-pins").textContent = `Show more of ${number(left)} others`;
  } catch (error) {
    // Somebody has typed on meanwhile.
    if (signal.aborted) return;
    at("pins").replaceChildren(make("li", { className: "state", textContent: error.message }));
    at("more-pins").hidden = true;
  }
  at("pins").ariaBusy = "false";
}

/** Asks for the pins again, unless somebody reads further down or may want one back. */
export function renewPins() {
  if (pages <= 1 && !at("pins").querySelector(".removed")) showPins();
}

let looked = -Infinity;

/** Offers this place once there are pins. Each look goes through all of them. */
export async function offerPins() {
  const link = at("places").querySelector("[href$=pins]");
  if (!link.hidden || performance.now() - looked < LOOKED_EVERY) return;
  looked = performance.now();
  link.hidden = !(await ask("names?pins=true&limit=1").catch(() => ({}))).count;
}

export function preparePins() {
  onSearch(at("pin-search"), showPins);
  at("more-pins").addEventListener("click", () => showPins(true));
}

function row(item) {
  const name = item.name || item.cid;
  const open = make("button", { type: "button", className: "link name" }, named(name));
  open.addEventListener("click", () => browse(item.cid, [], name));
  const copies = `${item.copies} of ${item.wanted} copies`;
  const line = make("li", { className: "row item" }, open,
    make("span", { className: "quiet", textContent: bytes(item.size) }),
    make("span", { className: "quiet", textContent: day(item.created), title: moment(item.created) }),
    make("span", { className: item.copies < item.wanted ? "state" : "quiet", textContent: item.status === "pinned" ? copies : `${item.status}, ${copies}` }));
  const choices = () => [
    ...(item.name ? [{ text: "Versions", run: () => showVersions(item.name.split("/")) }] : []),
    { text: "Share", changes: true, run: () => share(item, name) },
    { text: "Remove", changes: true, run: () => removeItem(item, line, name) },
  ];
  line.append(Object.assign(menu(`What to do with ${plain(name)}`, choices), { className: "menu changes" }));
  return line;
}

async function removeItem(item, line, name) {
  if (!await agreed(["Unpin ", named(name), "?"], "Unpin", "Its content goes with the next garbage collection, unless a file has it too.")) return;
  let pin;
  try {
    pin = await ask(`allocations/${item.cid}`);
    await ask(`pins/${item.cid}`, "DELETE");
  } catch (error) {
    line.append(make("span", { className: "state", textContent: error.message }));
    return;
  }
  const back = make("button", { type: "button", textContent: "Undo" });
  back.addEventListener("click", async () => {
    try {
      // As it was: with its name, its copies and its end.
      const { errors } = await ask("pins", "POST", JSON.stringify(pin));
      if (errors && errors.length) throw new Error(errors[0].error);
      line.replaceWith(row(item));
    } catch (error) {
      back.after(make("span", { className: "state", textContent: error.message }));
    }
  });
  line.classList.add("removed");
  line.replaceChildren(make("span", { className: "name quiet", role: "status" }, named(name), " was removed"), back);
  back.focus();
}
