// What the visitor's role leaves of the page. The board enforces it; this only hides what it would refuse.

import { at } from "./common.js";

/** @typedef {"admin" | "member" | "guest" | "read-only"} Role */

/** @type {Role} */
let role = "admin";

/** Whether the visitor uses only files, and sees nothing of pins and boards. */
export const isLimited = () => role === "member" || role === "guest";

/** @param {{ role: Role | null }} visitor */
export function applyRole(visitor) {
  role = visitor.role ?? "admin";
  const gone = { admin: ["tokens"], "read-only": ["tokens"], member: ["pins", "boards"], guest: ["shared", "pins", "boards", "tokens"] };
  for (const place of gone[role]) at("places").querySelector(`[href="#/${place}"]`).remove();
  if (isLimited()) at("summary").textContent = "";
  if (role === "guest") document.body.classList.add("looks-only");
  if (role === "member") {
    at("places").querySelector('[href="#/tokens"]').removeAttribute("hidden");
    at("own-tokens").append(at("token-list"));
  }
}
