// What the visitor's role leaves of the page. The board enforces it; this only hides what it would refuse.

import { at } from "./common.js";
import { foldPlaces } from "./more-places.js";

/** @typedef {"admin" | "member" | "guest" | "read-only"} Role */
/** @typedef {{ user: string | null, role: Role | null, admin: boolean, login_required: boolean, folder?: string }} Visitor */

/** @type {Record<Role, string[]>} */
const HIDDEN_PLACES = {
  admin: ["tokens"],
  member: ["pins", "people", "boards"],
  guest: ["shared", "pins", "people", "boards", "tokens"],
  "read-only": ["shared", "people", "tokens"],
};

/** @type {Visitor} */
let visitor = { user: null, role: "admin", admin: false, login_required: false };

export const currentVisitor = () => visitor;

/** Whether the visitor uses only files, and sees nothing of pins and boards. */
export const isLimited = () => visitor.role === "member" || visitor.role === "guest";

/** Whether the visitor may write at all, and the cluster can. */
export const mayChange = () => !document.body.matches(".looks-only, .no-majority");

/** @param {Visitor} found */
export function applyRole(found) {
  const role = found.role ?? "admin";
  visitor = { ...found, role };
  for (const place of [...HIDDEN_PLACES[role], ...(visitor.admin ? [] : ["people", "public"])]) at("places").querySelector(`[href="#/${place}"]`)?.remove();
  if (isLimited()) at("summary").textContent = "";
  if (role === "guest" || role === "read-only") document.body.classList.add("looks-only");
  if (role === "member") {
    at("places").querySelector('[href="#/tokens"]').removeAttribute("hidden");
    at("own-tokens").append(at("token-list"));
  }
  foldPlaces();
}
