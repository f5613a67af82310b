// Users and tokens, for those who may manage them.

import { ask, at, day, make, moment, renewLines } from "./common.js";
import { agreed, checkbox, command, field, menu, sentence, showForm } from "./controls.js";
import { named, plain } from "./names.js";

const LIVES = [["90d", "90 days"], ["365d", "a year"], ["", "as long as it is not revoked"]];
const READ_ONLY = "Read-only: may see everything, but change nothing";
const ENDS = "This signs them out everywhere, and revokes their tokens.";

const role = (one) => (one.read_only ? "Read-only" : "Full access");
const nameField = (text) => field(text, { name: "name", maxLength: 64, autocomplete: "off", autocapitalize: "none" });
const passwordField = (text) => field(`${text} (at least 8 characters)`, { name: "password", type: "password", minLength: 8, autocomplete: "new-password" });
const userPath = (name) => `users/${encodeURIComponent(name)}`;

async function change(path, method, values) {
  const answer = await ask(path, method, JSON.stringify(values));
  await showPeople();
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

function userLine(user) {
  const confirmed = (text, method, values) => ({
    text,
    run: () => showForm([`${text}: `, named(user.name)], text, [sentence(ENDS)], () => change(userPath(user.name), method, values)),
  });
  return line(user.name, [role(user), `added ${day(user.created)}`], menu(`Manage ${plain(user.name)}`, () => [
    { text: "Set a new password", run: () => setPassword(user.name) },
    confirmed(user.read_only ? "Give full access" : "Make read-only", "PATCH", { read_only: !user.read_only }),
    confirmed("Remove user", "DELETE"),
  ]));
}

function tokenLine(token) {
  const details = [role(token), token.last_used ? `last used ${moment(token.last_used)}` : "never used"];
  if (token.expires) details.push(`${new Date(token.expires) < new Date() ? "expired" : "expires"} ${day(token.expires)}`);
  if (token.user) details.push(`belongs to ${token.user}`);
  const onclick = () => showForm(["Revoke ", named(token.name), "?"], "Revoke token", [sentence("Programs that use it lose access at once.")],
    () => change(`tokens/${encodeURIComponent(token.name)}`, "DELETE"));
  return line(token.name, details, make("button", { type: "button", textContent: "Revoke", ariaLabel: `Revoke ${plain(token.name)}`, onclick }));
}

export async function showPeople() {
  if (at("people").hidden) return;
  try {
    const [users, tokens] = await Promise.all([ask("users"), ask("tokens")]);
    at("nobody").hidden = users.length > 0;
    renewLines(at("users"), users, (user) => user.name, userLine);
    renewLines(at("tokens"), tokens, (token) => token.name, tokenLine);
  } catch { /* The summary says that the board does not answer. */ }
}

function addUser() {
  showForm(["Add a user"], "Add user", [nameField("User name"), passwordField("Password"), checkbox(READ_ONLY, "reads")],
    ({ name, password, reads }) => change("users", "POST", { name, password, read_only: Boolean(reads) }));
}

function addToken() {
  const lives = make("select", { name: "life" }, ...LIVES.map(([value, textContent]) => make("option", { value, textContent })));
  const fields = [nameField("Name, such as backup-script"), make("label", {}, "Valid for", lives), checkbox(READ_ONLY, "reads")];
  showForm(["Create a token"], "Create token", fields, async ({ name, life, reads }) => {
    const { token } = await change("tokens", "POST", { name, for: life || null, read_only: Boolean(reads) });
    agreed(["Token for ", named(name)], "", "Copy it now: it cannot be shown again. It works as a bearer token, and as the password for any user name.", command(token));
  });
}

export function preparePeople(visitor) {
  at("people").hidden = !visitor.admin;
  at("add-user").addEventListener("click", addUser);
  at("add-token").addEventListener("click", addToken);
}
