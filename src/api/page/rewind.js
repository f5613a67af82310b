// Taking a folder back in time: the plan first, then the question.

import { ask, changed, make, moment, number, route } from "./common.js";
import { agreed, attempt, field, showForm, toast } from "./controls.js";
import { named } from "./names.js";

/** @typedef {{ action: "restore" | "move" | "remove", path: string, from?: string }} Step */
/** @typedef {{ path: string, reason: string }} Skipped */
/** @typedef {{ restored: number, removed: number, unlisted: number, shared?: boolean, steps?: Step[], skipped?: Skipped[] }} Rewound */

const EXPLANATION = "What was removed or replaced since then comes back, and moves are undone. What was added since goes to Removed.";
const SHARED = "This folder, or one in it, is public, linked or offered, so strangers may get what comes back.";
const OUTCOMES = { restore: "comes back", move: "moves back from ", remove: "goes to Removed" };

/**
 * @param {string} path
 * @param {...(string | Node)} outcome
 */
function line(path, ...outcome) {
  return make("li", { className: "row described" }, make("span", { className: "name" }, named(path), make("span", { className: "quiet" }, ...outcome)));
}

/** @param {Rewound} plan */
function listing({ steps = [], skipped = [], unlisted }) {
  const list = make("ul", { className: "folders", tabIndex: 0, ariaLabel: "Changes" },
    ...skipped.map(({ path, reason }) => line(path, "cannot be taken back: ", named(reason))),
    ...steps.map(({ action, path, from }) => line(path, OUTCOMES[action], named(from ?? ""))));
  return unlisted ? [list, `${number(unlisted)} more are not listed.`] : [list];
}

/**
 * @param {string} address
 * @param {Node} name
 * @param {Date} to
 * @param {Rewound} plan
 */
async function confirm(address, name, to, plan) {
  if (!plan.steps) {
    await agreed(["Nothing to take back"], "", ...(plan.skipped ? listing(plan) : ["Nothing in this folder has changed since then."]));
    return;
  }
  const total = `${number(plan.restored)} to restore, ${number(plan.removed)} to move to Removed.`;
  if (!(await agreed(["Take ", name, ` back to ${moment(to)}?`], "Go back", total, ...(plan.shared ? [SHARED] : []), ...listing(plan)))) return;
  /** @type {Rewound} */
  const done = await ask(address, "POST");
  toast(`${number(done.restored)} restored, ${number(done.removed)} moved to Removed.`);
  changed();
  if (done.skipped) await agreed(["Not everything was taken back"], "", ...listing(done));
}

/**
 * @param {string[]} path
 * @param {string} name
 */
export function rewind(path, name) {
  const fields = [field("To", { name: "to", type: "datetime-local" }), make("p", { textContent: EXPLANATION })];
  showForm(["Take ", named(name), " back in time"], "Show changes", fields, async (/** @type {{ to: string }} */ values) => {
    const to = new Date(values.to);
    const address = `${route("rewind", path)}?to=${to.toISOString()}`;
    const plan = await ask(`${address}&dry-run=true`, "POST");
    // The question opens once this form has closed, so that it gets the focus.
    setTimeout(() => attempt(() => confirm(address, named(name), to, plan)));
  });
}
