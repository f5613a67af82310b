// A folder's copies, time in Removed and public mark, and for a top-level folder its quota and who may use it.

import { ask, changed, route } from "./common.js";
import { choice, field, showForm, toast } from "./controls.js";
import { named } from "./names.js";
import { isLimited } from "./roles.js";

const GB = 1e9;
const DAY = 86_400;
const UNITS = { copies: 1, quota: GB, keep: DAY };
const RIGHTS = [["none", "No access"], ["read", "May look"], ["write", "May change"]];

/** As the board compares users' names. */
const folded = (name) => name.toLowerCase().normalize();

/**
 * @param {string[]} path
 * @param {boolean} isOwner Whether the visitor may change the folder's quota and who uses it.
 */
export async function showSettings(path, isOwner) {
  const address = route("files", path);
  const [folder, { members }, everyone, visitor] = await Promise.all(
    [ask(`${address}?format=stat`), isLimited() ? { members: [] } : ask("health/consensus"), isLimited() ? [] : ask("users").catch(() => []), ask("session")]);
  const access = folder.access ?? { owner: visitor.user && folded(visitor.user), users: {}, others: "write" };
  // A member gets no list of users, and keeps those that the folder names.
  const known = everyone.length ? everyone : Object.keys(access.users).filter((name) => !name.startsWith("token:")).map((name) => ({ name }));
  const users = path.length === 1 ? known.filter(({ name }) => folded(name) !== access.owner) : [];
  const most = Math.max(folder.copies, members.filter(({ role }) => role !== "witness").length);
  const counts = Array.from({ length: most }, (_, n) => [n + 1, n ? `${n + 1} boards` : "1 board"]);
  const fields = isLimited() ? [] : [choice("Kept on", "copies", [[-1, "Every board"], ...counts, ["", "As many as the folder above"]], folder.copies)];
  fields.push(field("Days in Removed (empty for as many as the folder above)", { name: "keep", type: "number", min: 0, step: "any", required: false, value: folder.keep / DAY }));
  if (path.length === 1 && isOwner && !isLimited()) {
    fields.push(field("Quota in GB (empty for none)", { name: "quota", type: "number", min: 0, step: "any", required: false, value: folder.quota === undefined ? "" : folder.quota / GB }));
  }
  if (path.length === 1 && isOwner && (everyone.length || (isLimited() && folder.access))) {
    const own = (name) => (Object.hasOwn(access.users, folded(name)) ? access.users[folded(name)] : "");
    fields.push(...users.map(({ name }, n) => choice(named(name), `user${n}`, [["", "Like everyone else"], ...RIGHTS], own(name))));
    if (!everyone.length) {
      fields.push(field("Add a person, by their user name", { name: "newcomer", required: false, autocomplete: "off", autocapitalize: "none" }),
        choice("That person", "right", RIGHTS.slice(1), "read"));
    }
    fields.push(choice("Everyone else", "others", RIGHTS, access.others));
  }
  if (path.length && !isLimited() && (folder.public || members.some((board) => board.public?.scope === "marked"))) {
    fields.push(choice("Public IPFS network", "public", [["", "Not shared"], ["yes", "Anyone can fetch it"]], folder.public ? "yes" : ""));
  }
  const before = Object.fromEntries(fields.map(({ lastChild }) => [lastChild.name, lastChild.value]));
  showForm(["Settings of ", named(path.at(-1) ?? "Files")], "Save", fields, async (values) => {
    const patch = {};
    for (const key of Object.keys(values).filter((key) => values[key] !== before[key])) {
      if (Object.hasOwn(UNITS, key)) {
        patch[key] = values[key] === "" ? null : Math.round(values[key] * UNITS[key]);
      } else if (key === "public") {
        patch.public = values.public === "yes";
      } else {
        const rights = [...users.map(({ name }, n) => [name, values[`user${n}`]]), [folded(values.newcomer?.trim() ?? ""), values.right]];
        patch.access = { others: values.others, users: Object.fromEntries(rights.filter(([name, right]) => name && right)) };
      }
    }
    const notes = (await ask(address, "PATCH", JSON.stringify(patch)))?.notes;
    if (notes) toast(`Saved: ${notes.join("; ")}.`);
    changed();
  });
}
