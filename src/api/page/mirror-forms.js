// The dialogs of sources and mirrors.

import { ask, changed, route } from "./common.js";
import { agreed, checkbox, choice, command, field, sentence, showForm } from "./controls.js";
import { DAY } from "./durations.js";
import { named, plain } from "./names.js";

/** @typedef {import("./mirrors.js").Mirror} Mirror */
/** @typedef {Record<string, string>} Values */

const GB = 1e9;
const CODE = { autocomplete: "off", autocapitalize: "none", spellcheck: false };
const NO_DISK = "Plug a USB disk into a board. If that runs the card image, choose “Use it for mirrors” on its page. "
  + "Otherwise mount the disk in a folder of `cluster.mirror_places` there.";

/** @param {string} path */
export const sourceRoute = (path) => route("sources", path.split("/").filter(Boolean));

export function offerFolder() {
  const hint = sentence("This publishes nothing. The folder leaves only on disks that you assign it to, or goes to those who may read it.", "quiet");
  showForm(["Offer a folder"], "Offer", [field("Folder", { name: "path", placeholder: "Charts", ...CODE }), hint], async (/** @type {Values} */ { path }) => {
    const { name } = await ask(sourceRoute(path), "PUT");
    changed();
    agreed([named(path), " is offered"], "", "Give this name to whoever will mirror it:", command(`/ipns/${name}`));
  });
}

/** @param {string} path */
export async function assignDisk(path) {
  /** @type {{ peer: string, peername: string, folder: string }[]} */
  const disks = await ask("mirror-disks");
  if (!disks.length) return agreed(["No disk for mirrors"], "", sentence(NO_DISK));
  const fields = [choice("Disk", "disk", disks.map(({ peername, folder }, index) => [index, plain(`${peername}: ${folder}`)]), 0),
    sentence("The disk is not encrypted: whoever has it can read these files.", "state")];
  return showForm(["Carry ", named(path), " on a disk"], "Assign and sync", fields, async (/** @type {Values} */ { disk }) => {
    const { peer, folder } = disks[Number(disk)];
    await ask("mirror-sync", "POST", JSON.stringify({ peer, folder, assign: path }));
    changed();
  });
}

/**
 * @param {Partial<Mirror>} mirror An existing mirror, or what a disk suggests for a new one.
 */
export function editMirror(mirror) {
  const exists = Boolean(mirror.state);
  const present = mirror.url ? "https" : mirror.public ? "public" : "offline";
  const network = choice("Updates come", "network", [["offline", "Only on disks"], ["https", "Also from the source's address"], ["public", "Also from the public network"]], present);
  const https = [field("The source's address", { name: "url", value: mirror.url ?? "", placeholder: "https://harbour.example:9094", ...CODE }),
    field(mirror.url ? "Token (empty to keep it)" : "Token that reads the folder", { name: "token", type: "password", required: !mirror.url, ...CODE }),
    field("Fingerprint of its certificate", { name: "fingerprint", required: false, ...CODE })];
  const warning = sentence("The mirror is then marked public: anyone can fetch its files from this cluster.", "state");
  network.onchange = () => {
    for (const label of https) label.hidden = label.control.disabled = network.control.value !== "https";
    warning.hidden = network.control.value !== "public";
  };
  network.onchange();
  const compared = !exists && mirror.name ? [checkbox("This is the name that the folder's owner has given me.", "compared")] : [];
  for (const { control } of compared) control.required = true;
  showForm(exists ? ["Mirror ", named(mirror.path)] : ["New mirror"], "Save", [
    ...(exists ? [] : [field("Folder here, new or empty", { name: "path", value: mirror.path ?? "" })]),
    compared.length ? command(`/ipns/${mirror.name}`) : field("The source's name", { name: "name", value: exists ? `/ipns/${mirror.name}` : "", placeholder: "/ipns/k51…", ...CODE }),
    ...compared,
    field("Limit in GB, with what is in Removed", { name: "limit", type: "number", min: 0, step: "any", value: exists ? mirror.limit / GB : "" }),
    field("Alert after so many days without news (empty for never)", { name: "days", type: "number", min: 0, step: "any", required: false, value: mirror.max_age ? mirror.max_age / DAY : "" }),
    network, ...https, warning,
  ], async (/** @type {Values} */ { path = mirror.path, name = mirror.name, limit, days, network: chosen, url, token, fingerprint }) => {
    const settings = { name, limit: Math.round(Number(limit) * GB), max_age: Math.round(Number(days) * DAY), offline: chosen === "offline", public: chosen === "public" && !mirror.public };
    const address = chosen === "https" && (token || fingerprint || url !== mirror.url) ? { url, token, fingerprint: fingerprint || null } : {};
    await ask(route("mirrors", [path]), exists ? "PATCH" : "PUT", JSON.stringify({ ...settings, ...address }));
    changed();
  });
}
