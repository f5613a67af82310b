// Users and tokens, for those who may manage them.

import { showAudit } from "./audit.js";
import { ask, at, day, make, moment, renewLines, route } from "./common.js";
import { agreed, checkbox, choice, command, field, menu, sentence, showForm } from "./controls.js";
import { named, plain } from "./names.js";

const LIVES = [["90d", "90 days"], ["365d", "a year"], ["", "as long as it is not revoked"]];
const READ_ONLY = "Read-only: changes nothing";
const APPEND_ONLY = "Append-only, for backups: what it deletes or overwrites stays restorable";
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
  await (at("people").hidden ? showTokens() : showPeople());
  return answer;
}

function line(name, details, control) {
  const words = make("span", { className: "name" }, named(name), make("span", { className: "quiet" }, named(details.join(" · "))));
  return make("li", { className: "row person" }, words, control);
}

/** Asks for a user's new password and sets it, then calls `done`. */
export function setPassword(name, done = () => {}) {
  const note = sentence("All of this user's sessions and tokens will end.", "quiet");
  showForm(["New password for ", named(name)], "Set password", [passwordField("New password"), note],
    ({ password }) => change(userPath(name), "PATCH", { password }).then(done));
}

/** @param {{ name: string, role: string }} user */
function changeRole({ name, role }) {
  showForm(["Role of ", named(name)], "Change role", [choice("Role", "role", MEANINGS, role), sentence(ENDS)],
    (values) => change(userPath(name), "PATCH", values));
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
  return line(user.name, [ROLES[user.role], `added ${day(user.created)}`], menu(`Manage ${plain(user.name)}`, () => [
    { text: "Set a new password", run: () => setPassword(user.name) },
    { text: "Change role", run: () => changeRole(user) },
    { text: "Remove user", run: () => removeUser(user.name) },
  ]));
}

function tokenLine(token) {
  const details = [rights(token), token.last_used ? `last used ${moment(token.last_used)}` : "never used"];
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
  if (at("people").hidden) return;
  try {
    const [users] = await Promise.all([ask("users"), showTokens(), showAudit()]);
    at("nobody").hidden = users.length > 0;
    renewLines(at("users"), users, (user) => user.name, userLine);
  } catch { /* The summary says that the board does not answer. */ }
}

function addUser() {
  showForm(["Add a user"], "Add user", [nameField("User name"), passwordField("Password"), choice("Role", "role", MEANINGS, "member")],
    async (values) => {
      const { old_folder } = await change("users?report=true", "POST", values);
      if (old_folder) agreed([named(values.name), " starts with an empty folder"], "", sentence(`That of an earlier user of this name is now "${old_folder}". On a board, \`pinfold access --owner\` hands it over.`));
    });
}

function addToken() {
  const lives = make("select", { name: "life" }, ...LIVES.map(([value, textContent]) => make("option", { value, textContent })));
  const fields = [nameField("Name, such as backup-script"), make("label", {}, "Valid for", lives),
    field("Only this folder (empty for all)", { name: "folder", required: false }), checkbox(APPEND_ONLY, "appends"), checkbox(READ_ONLY, "reads")];
  showForm(["Create a token"], "Create token", fields, async ({ name, life, folder, appends, reads }) => {
    if (appends && !folder) throw new Error("An append-only token needs a folder: name one.");
    const made = await change("tokens", "POST", { name, for: life || null, read_only: Boolean(reads), folder: folder || null, append_only: Boolean(appends) });
    const top = appends && await ask(`${route("files", [made.folder.split("/")[0]])}?format=stat`).catch(() => null);
    const warning = top && top.quota === undefined ? [sentence(NO_QUOTA, "state")] : [];
    agreed(["Token for ", named(name)], "", "Copy it now: it cannot be shown again. It works as a bearer token, and as the password for any user name.", command(made.token), ...warning);
  });
}

export function preparePeople(visitor) {
  at("people").hidden = !visitor.admin;
  at("add-user").addEventListener("click", addUser);
  at("add-token").addEventListener("click", addToken);
}
