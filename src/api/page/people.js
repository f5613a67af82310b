// Users and tokens, for those who may manage them.

import { showAudit } from "./audit.js";
import { ask, at, bytes, day, make, moment, renewLines, route } from "./common.js";
import { agreed, checkbox, choice, command, field, menu, sentence, showForm } from "./controls.js";
import { named, plain } from "./names.js";
import { currentVisitor, isLimited } from "./roles.js";

const LIVES = [["90d", "90 days"], ["365d", "a year"], ["", "as long as it is not revoked"]];
const READ_ONLY = "Read-only: changes nothing";
const APPEND_ONLY = "Append-only, for backups: what it deletes or overwrites stays restorable";
const PRIVATE = "Private: only this token and I can see that folder";
const NO_QUOTA = "Its folder has no quota, so this token can fill the boards with old versions. An admin can set one in the folder's settings.";
const ENDS = "This signs them out everywhere, and revokes their tokens.";

const ROLES = { admin: "Admin", member: "Member", guest: "Guest", "read-only": "Read-only" };
const MEANINGS = [["member", "Member: keeps and shares files"], ["guest", "Guest: only reads files"],
  ["admin", "Admin: also manages boards and users"], ["read-only", "Read-only: reads files, pins and status"]];

/** @param {{ read_only: boolean, role: string, folder?: string, append_only?: boolean }} token */
function rights({ read_only, role, folder, append_only }) {
  if (folder === "") return "Its folder was removed";
  if (folder) return `${read_only ? "Read-only" : append_only ? "Append-only" : "Reads and writes"} in ${folder}`;
  return read_only ? "Read-only" : role === "admin" ? "Full access" : "Reads and writes files";
}

const nameField = (text) => field(text, { name: "name", maxLength: 64, autocomplete: "off", autocapitalize: "none" });
const passwordField = (text) => field(`${text} (at least 8 characters)`, { name: "password", type: "password", minLength: 8, autocomplete: "new-password" });
const userPath = (name) => `users/${encodeURIComponent(name)}`;

async function change(path, method, values) {
  const answer = await ask(path, method, JSON.stringify(values));
  await (isLimited() ? showTokens() : showPeople());
  return answer;
}

function line(name, details, control) {
  const words = make("span", { className: "name" }, named(name), make("span", { className: "quiet" }, named(details.join(" · "))));
  return make("li", { className: "row person" }, words, control);
}

/**
 * Changes a user, and names the tokens that this has ended.
 * @param {string} name
 * @param {object} values
 */
async function changeUser(name, values) {
  const { ended_tokens: ended } = await ask(`${userPath(name)}?report=true`, "PATCH", JSON.stringify(values));
  if (ended.length) await agreed(["Tokens have ended"], "", sentence(`Programs that use these need new ones: ${ended.join(", ")}.`));
  await showPeople();
}

/** Asks for a user's new password and sets it, then calls `done`. */
export function setPassword(name, done = () => {}) {
  const note = sentence("All of this user's sessions and tokens will end.", "quiet");
  showForm(["New password for ", named(name)], "Set password", [passwordField("New password"), note],
    ({ password }) => changeUser(name, { password }).then(done));
}

/** @param {{ name: string, role: string }} user */
function changeRole({ name, role }) {
  showForm(["Role of ", named(name)], "Change role", [choice("Role", "role", MEANINGS, role), sentence(ENDS)],
    (values) => changeUser(name, values));
}

/** @param {string} name */
async function removeUser(name) {
  const others = (await ask("users")).filter((user) => user.name !== name);
  const heirs = others.map((user) => [String(new URLSearchParams({ "give-to": user.name })), `Give it to ${plain(user.name)}`]);
  const folder = choice("Their private folder", "folder", [["", "Keep it for the admins"], ["remove-folder=true", "Move it to Removed"], ...heirs], "");
  showForm(["Remove user: ", named(name)], "Remove user", [folder, sentence("Their sessions, tokens, links and invitations end.")],
    (values) => change(`${userPath(name)}?${values.folder}`, "DELETE"));
}

function userLine(user) {
  const used = (user.used || user.quota) && `${bytes(user.used)}${user.quota ? ` of ${bytes(user.quota)}` : ""} used`;
  const links = user.links && (user.links === 1 ? "1 link" : `${user.links} links`);
  return line(user.name, [ROLES[user.role], `added ${day(user.created)}`, used, links].filter(Boolean), menu(`Manage ${plain(user.name)}`, () => [
    { text: "Set a new password", run: () => setPassword(user.name) },
    { text: "Change role", run: () => changeRole(user) },
    { text: "Remove user", run: () => removeUser(user.name) },
  ]));
}

function tokenLine(token) {
  const details = [rights(token), token.last_used ? `last used ${moment(token.last_used)}` : "never used"];
  if (token.locked_out) details.push("shut out by the permissions of its folder");
  if (token.expires) details.push(`${new Date(token.expires) < new Date() ? "expired" : "expires"} ${day(token.expires)}`);
  if (token.user) details.push(`belongs to ${token.user}`);
  if (token.by && token.by !== token.user) details.push(`created by ${token.by}`);
  const onclick = () => showForm(["Revoke ", named(token.name), "?"], "Revoke token", [sentence("Programs that use it lose access at once.")],
    () => change(`tokens/${encodeURIComponent(token.name)}`, "DELETE"));
  return line(token.name, details, make("button", { type: "button", textContent: "Revoke", ariaLabel: `Revoke ${plain(token.name)}`, onclick }));
}

export async function showTokens() {
  try {
    renewLines(at("tokens"), await ask("tokens"), (token) => token.name, tokenLine);
  } catch { /* The list stays while the board does not answer. */ }
}

export async function showPeople() {
  if (!currentVisitor().admin) return;
  try {
    const [users] = await Promise.all([ask("users"), showTokens(), showAudit()]);
    at("nobody").hidden = users.length > 0;
    renewLines(at("users"), users, (user) => user.name, userLine);
  } catch { /* The summary says that the board does not answer. */ }
}

export function addUser() {
  showForm(["Add a user"], "Add user", [nameField("User name"), passwordField("Password"), choice("Role", "role", MEANINGS, "member")],
    async (values) => {
      const { folder, old_folder } = await change("users?report=true", "POST", values);
      if (old_folder) agreed([named(values.name), " starts with an empty folder"], "", sentence(`That of an earlier user of this name is now "${old_folder}". On a board, \`pinfold access --owner\` hands it over.`));
      else if (folder && folder !== values.name.normalize()) agreed(["The private folder of ", named(values.name)], "", sentence(`It is "${folder}", because that name was taken.`));
    });
}

function addToken() {
  const lives = make("select", { name: "life" }, ...LIVES.map(([value, textContent]) => make("option", { value, textContent })));
  const privacy = checkbox(PRIVATE, "hides");
  privacy.firstChild.checked = true;
  const fields = [nameField("Name, such as backup-script"), make("label", {}, "Valid for", lives),
    field("Only this folder (empty for all)", { name: "folder", required: false }), privacy, checkbox(APPEND_ONLY, "appends"), checkbox(READ_ONLY, "reads")];
  showForm(["Create a token"], "Create token", fields, async ({ name, life, folder, hides, appends, reads }) => {
    if (appends && !folder) throw new Error("An append-only token needs a folder: name one.");
    const made = await change("tokens", "POST", { name, for: life || null, read_only: Boolean(reads), folder: folder || null, append_only: Boolean(appends),
      private: Boolean(hides && folder) });
    const top = appends && await ask(`${route("files", [made.folder.split("/")[0]])}?format=stat`).catch(() => null);
    const warning = top && top.quota === undefined ? [sentence(NO_QUOTA, "state")] : [];
    agreed(["Token for ", named(name)], "", "Copy it now: it cannot be shown again. It works as a bearer token, and as the password for any user name.", command(made.token), ...warning);
  });
}

export function preparePeople() {
  at("add-user").addEventListener("click", addUser);
  at("add-token").addEventListener("click", addToken);
}
