// What can be done with one pin, or with several.

import { ask, changed, make, reasonOf } from "./common.js";
import { browse } from "./browse.js";
import { copyText } from "./clipboard.js";
import { agreed, attempt, showError, toast } from "./controls.js";
import { gatewayLink } from "./endpoints.js";
import { publishName } from "./ipns.js";
import { share } from "./links.js";
import { named } from "./names.js";
import { changePins } from "./pin-form.js";
import { called, isComplete, pinCount, titleOf } from "./pin-labels.js";
import { currentVisitor, mayChange } from "./roles.js";
import { showVersions } from "./versions.js";

/** @typedef {import("./pin-labels.js").Pin} Pin */

/**
 * @param {Pin[]} rows A CID has a row for each request.
 * @returns {{ text: string, run: () => unknown }[]}
 */
export function pinChoices(rows) {
  const pins = [...new Map(rows.map((pin) => [pin.cid, pin])).values()];
  const only = pins.length === 1 ? pins[0] : null;
  const cids = only ? "CID" : "CIDs";
  const first = [
    mayChange() && !pins.every(isComplete) && { text: "Retry", run: () => retry(pins) },
    only?.copies === 0 && currentVisitor().admin && { text: "Public network", run: () => location.assign("#/public") },
    only?.copies && { text: "Browse", run: () => browse(only.cid, [], only.name || only.cid) },
    { text: `Copy ${cids}`, run: () => copyText(cids, pins.map(({ cid }) => cid).join("\n")) },
    only && { text: "Copy gateway link", run: () => gatewayLink(only.cid).then((link) => copyText("Gateway link", link), showError) },
    only?.name && only.claim !== "file" && { text: "Versions", run: () => showVersions(only.name.split("/")) },
  ];
  const changing = [
    // Changing a request or a file this way would add a pin that outlives it.
    pins.every(({ claim }) => claim === "pin") && { text: "Change", run: () => changePins(pins) },
    only?.copies && { text: "Share", run: () => share({ cid: only.cid, file: undefined, isFolder: false }, titleOf(only)) },
    only?.public && currentVisitor().admin && { text: "Publish", run: () => publishName(only).catch(showError) },
    pins.some((pin) => !pin.public) && { text: "Make public", run: () => mark(pins, true) },
    pins.some((pin) => pin.public) && { text: "Make private", run: () => mark(pins, false) },
    pins.every(({ claim }) => claim !== "file") && { text: "Remove", run: () => unpin(pins) },
  ];
  return [...first, ...(mayChange() ? changing : [])].filter(Boolean);
}

/** @param {Pin[]} pins */
const retry = (pins) => attempt(async () => {
  for (const { cid } of pins) await ask(`pins/${cid}/recover`, "POST");
  toast(`The boards are trying ${called(pins)} again.`);
});

export const retryAll = () => attempt(async () => {
  const answer = await fetch("pins/recover", { method: "POST" });
  if (!answer.ok) throw await reasonOf(answer);
  // The answer has a line for each pin, and the work stops if nobody reads it.
  await answer.body?.pipeTo(new WritableStream());
  toast("The boards are trying all failed pins again.");
});

/** @returns {{ text: string, run: () => unknown }[]} */
export const unfetchedChoices = () => [
  { text: "Export the list", run: exportUnfetched },
  mayChange() && { text: "Remove them …", run: removeUnfetched },
].filter(Boolean);

const exportUnfetched = () => attempt(async () => {
  const answer = await fetch("pins/unfetched");
  if (!answer.ok) throw await reasonOf(answer);
  const href = URL.createObjectURL(await answer.blob());
  make("a", { href, download: "never-fetched.ndjson" }).click();
  URL.revokeObjectURL(href);
});

async function removeUnfetched() {
  const rule = "A pin stays if a board may have had any of it, if it replaces another or follows a name, or if its first search is not over.";
  if (!await agreed(["Unpin all that was never fetched?"], "Unpin", rule)) return;
  await attempt(async () => {
    const answer = await fetch("pins/unfetched", { method: "DELETE" });
    if (!answer.ok) throw await reasonOf(answer);
    const lines = (await answer.text()).split("\n").filter(Boolean);
    const records = lines.filter((line) => JSON.parse(line).cid);
    const { kept } = JSON.parse(lines.at(-1));
    const rest = kept === undefined ? ", and then failed: try again" : kept ? `, and kept ${pinCount(kept)}` : "";
    toast(`Removed ${pinCount(records.length)}${rest}.`, records.length ? () => pinAgain(records) : undefined);
  });
}

/** @param {string[]} records */
async function pinAgain(records) {
  const { errors } = await ask("pins", "POST", records.join("\n"));
  if (errors.length) throw new Error(errors[0].error);
}

/**
 * @param {Pin[]} pins
 * @param {boolean} isPublic
 */
async function mark(pins, isPublic) {
  const warning = "Public boards look for it on the public IPFS network, and anyone can fetch it from them. What others have fetched cannot be taken back.";
  if (isPublic && !await agreed(["Make ", named(called(pins)), " public?"], "Make public", warning, "Files with the same content may be marked too.")) return;
  await attempt(async () => {
    for (const pin of pins) {
      await ask(`public/${pin.cid}`, isPublic ? "POST" : "DELETE");
      if (isPublic && pin.status === "failed") await ask(`pins/${pin.cid}/recover`, "POST");
    }
  });
}

/** @param {Pin[]} pins */
async function unpin(pins) {
  const warning = "This also ends all requests of other programs for the same content, and old versions that wait for it. It goes with the next garbage collection, unless a file has it too.";
  if (!await agreed(["Unpin ", named(called(pins)), "?"], "Unpin", warning)) return;
  /** @type {string[]} */
  const records = [];
  const undo = () => pinAgain(records);
  try {
    for (const { cid } of pins) {
      const record = await ask(`pins/${cid}/plain`, "DELETE");
      // With requests or files, the record would come back as a different pin. Old versions would not come back.
      if (!record.requests?.length && !record.unpinned && !record.frees) records.push(JSON.stringify(record));
    }
    toast(`${called(pins)} ${pins.length === 1 ? "was" : "were"} removed.`, records.length === pins.length ? undo : undefined);
  } catch (error) {
    showError(error, records.length ? undo : undefined);
  }
  changed();
}
