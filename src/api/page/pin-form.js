// The forms that make pins and change them. The board reads what is pasted, with the readers of `pinfold pin import`.

import { ask, at, bytes, changed, day, make, number } from "./common.js";
import { agreed, checkbox, choice, field, report, showForm, toast } from "./controls.js";
import { knownAddresses } from "./failover.js";
import { named } from "./names.js";
import { called, pinCount } from "./pin-labels.js";

/** @typedef {import("./pin-labels.js").Pin} Pin */
/** @typedef {Record<string, string>} Values */
/**
 * @typedef {{ added: number, changed: number, unchanged: number, refused: number, errors: { line: number, error: string }[],
 *   notes?: { line: number, text: string }[] }} Summary
 */

const EXPIRIES = [["never", "Never"], ["24h", "In a day"], ["168h", "In a week"], ["720h", "In 30 days"], ["8760h", "In a year"], ["date", "On a date …"]];

/**
 * @param {string} usualCopies What leaving the copies alone is called.
 * @param {string} [usualExpiry] The same for the expiry, if there may be one.
 */
function optionFields(usualCopies, usualExpiry) {
  const counts = Array.from({ length: knownAddresses().boards }, (_, index) => [`${index + 1}`, `${index + 1}`]);
  const expiry = choice("Expires", "expiry", usualExpiry ? [["", usualExpiry], ...EXPIRIES] : EXPIRIES, usualExpiry ? "" : "never");
  const date = field("Last day", { name: "date", type: "date", max: "9999-12-30" });
  expiry.onchange = () => { date.hidden = date.lastChild.disabled = expiry.lastChild.value !== "date"; };
  expiry.onchange();
  return [make("div", { className: "field-pair" }, choice("Copies", "copies", [["", usualCopies], ...counts, ["-1", "Every board"]], ""), expiry), date];
}

/** @param {Values} values */
function optionsOf({ copies, expiry, date }) {
  const query = new URLSearchParams({ keep: "true" });
  if (copies) query.set("replication", copies);
  if (expiry === "date") query.set("expire-at", new Date(`${date}T23:59:59`).toISOString());
  else if (expiry && expiry !== "never") query.set("expire-in", expiry);
  return query;
}

/** Aborts when the open form is closed. */
export function untilClosed() {
  const controller = new AbortController();
  at("form").addEventListener("close", () => controller.abort(), { once: true });
  return controller.signal;
}

/**
 * Shows a line while a form waits for the board.
 * @template T
 * @param {string} text
 * @param {Promise<T>} work
 */
export function waitFor(text, work) {
  const line = make("p", { className: "quiet", role: "status" }, text, make("progress", { ariaLabel: text }));
  at("form").querySelector(".answers").before(line);
  return work.finally(() => line.remove());
}

/**
 * Says what has become of a list, and shows the newest pins.
 * @param {Summary} summary
 * @param {string[]} [warnings]
 */
export function showSummary({ added, changed: altered, unchanged, refused, errors, notes = [] }, warnings = []) {
  const counts = [`${pinCount(added)} added`, altered && `${number(altered)} changed`, unchanged && `${number(unchanged)} already there`,
    refused && `${number(refused)} rejected`].filter(Boolean).join(", ");
  const lines = [...warnings.map((text) => report(text)), ...errors.map(({ line, error }) => report(`Line ${line}: ${error}`)),
    ...notes.map(({ line, text }) => report(`Line ${line}: ${text}`, "quiet"))];
  if (lines.length) agreed([counts], "", ...lines);
  else toast(`${counts}.`);
  location.assign("#/pins");
  changed();
}

/**
 * @param {File | string} list
 * @param {URLSearchParams} query
 */
async function pinList(list, query) {
  const sent = ask(`pins/plain?${query}`, "POST", list, untilClosed()).catch((error) => {
    // Whoever pastes one CID does not think of it as a list.
    throw new Error(error.message.replace(/^none of 1 lines (is a pin|could be pinned); line \d+: /, ""));
  });
  showSummary(await waitFor("Pinning …", sent));
}

/**
 * @param {File} file
 * @param {URLSearchParams} query
 */
async function pinArchive(file, query) {
  const body = new FormData();
  body.append("file", file, "archive.car");
  query.set("name-if-none", file.name.replace(/\.car$/i, ""));
  const sent = ask(`add?format=car&partial=false&stream-channels=false&${query}`, "POST", body, untilClosed());
  await waitFor(`Uploading ${bytes(file.size)} …`, sent);
  toast(`${file.name} was pinned.`);
  location.assign("#/pins");
  changed();
}

/** @param {import("./pin-labels.js").Scope} scope */
function publicFields(scope) {
  const hint = make("p", { className: "quiet" }, {
    off: "No board is public, so content that only the public network has will not arrive.",
    marked: "Only public pins are looked for outside your boards. Anyone can then fetch them from you.",
    all: "This cluster shares everything, so anyone can fetch these pins from you.",
  }[scope]);
  return scope === "marked" ? make("div", {}, checkbox("Public", "public"), hint) : hint;
}

function originFields() {
  const address = field("Address of that node", { name: "origin", required: false, autocomplete: "off", autocapitalize: "none",
    placeholder: "/ip4/192.168.1.5/tcp/4001/p2p/12D3…" });
  const hint = make("p", { className: "quiet" }, "The command “ipfs id” there shows it. Unless the pin is public, "
    + "that node must be in the boards' own IPFS network. To copy everything from any Kubo, run “pinfold pin import --from-kubo”.");
  return make("details", {}, make("summary", {}, "Fetch from an IPFS node of yours"), address, hint);
}

/**
 * @param {import("./pin-labels.js").Scope} scope
 * @param {string} [searched] Filled in if it looks like a CID, a path or a link, and not like a name.
 */
export function addPins(scope, searched = "") {
  const list = make("textarea", { name: "list", rows: 3, required: true, spellcheck: false, autocapitalize: "none", placeholder: "bafy…\nipfs://bafy…/photos" });
  if (/^(Qm\w{44}|baf[a-z2-7]{20,}|\w{46,})(\/|$)|^\/ip[fn]s\/|^\w+:\/\//.test(searched.trim())) list.value = searched.trim();
  const chooser = field("Or a CAR file, or a file with a list", { type: "file", required: false });
  chooser.onchange = () => { list.disabled = chooser.lastChild.files.length > 0; };
  const fields = [make("label", {}, "CIDs, paths or links, one per line", list), chooser,
    field("Name (optional)", { name: "name", required: false, autocomplete: "off" }), ...optionFields("Default"), publicFields(scope),
    originFields()];
  showForm(["Pin content"], "Pin", fields, async (/** @type {Values} */ values) => {
    const [query, file] = [optionsOf(values), chooser.lastChild.files[0]];
    if (values.name.trim()) query.set("name", values.name.trim());
    if (values.public) query.set("meta-pinfold.public", "true");
    // `ipfs id` prints each address with quotation marks and a comma.
    const origins = values.origin.match(/[^\s",]+/g);
    if (origins?.some((origin) => !/^\/.+\/p2p\/\w+$/.test(origin))) throw new Error("The node's address must look like /ip4/…/tcp/4001/p2p/12D3…");
    if (origins) {
      query.set("origins", origins.join());
      query.set("check-origins", "true");
    }
    if (/\.car$/i.test(file?.name)) await pinArchive(file, query);
    else await pinList(file ?? values.list, query);
  });
}

/** @param {Pin[]} pins */
export function changePins(pins) {
  const only = pins.length === 1 ? pins[0] : null;
  const name = only ? [field("Name", { name: "name", value: only.name, required: false, autocomplete: "off" })] : [];
  const options = optionFields("Unchanged", only?.expires ? day(only.expires) : "Unchanged");
  showForm(["Change ", named(called(pins))], "Save", [...name, ...options], async (/** @type {Values} */ values) => {
    for (const { cid } of pins) {
      const query = optionsOf(values);
      if (only && values.name !== only.name) query.set("name", values.name.trim());
      // Pinning again ends an expiry unless it is repeated. This also fails for a pin that has gone meanwhile.
      const { expire_at: expiry } = await ask(`allocations/${cid}`);
      if (!values.expiry && Date.parse(expiry) > 0) query.set("expire-at", expiry);
      await ask(`pins/${cid}?${query}`, "POST");
    }
    changed();
  });
}
