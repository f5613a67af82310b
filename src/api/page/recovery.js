// For admins: continuing without lost boards, and bringing separated ones together again.

import { ask, at, button, make } from "./common.js";
import { field, report, sentence, showForm } from "./controls.js";
import { named } from "./names.js";
import { currentVisitor } from "./roles.js";

/** @typedef {{ peername: string, url: string | null, state: "waiting" | "continued" | "diverged" }} SeparatedBoard */
/** @typedef {{ peer: string, peername: string, missing: string[], stopped: boolean, separated: SeparatedBoard[], failure: string | null }} Status */

/** Between two checks, and the same while the board restarts, in milliseconds. */
const CHECK_EVERY = 5_000;
const CHECK_AGAIN = 1_000;

/** The offer to continue, for the list of problems, which takes the place of the banner. */
export const continuation = make("div", {});

/** @param {number} time */
const pause = (time) => new Promise((done) => setTimeout(done, time));

/** @param {string} text */
const nameField = (text) => field(text, { name: "board", autocapitalize: "none", autocomplete: "off" });

/**
 * Asks for the password, sends the order to the board that `status` is of, and loads the page anew when that has restarted.
 * @param {Status} status
 * @param {"continue" | "rejoin"} action
 * @param {string} title
 * @param {string} yes
 * @param {HTMLElement[]} fields
 */
function confirm(status, action, title, yes, fields) {
  const password = currentVisitor().user ? [field("Your password", { name: "password", type: "password", autocomplete: "off" })] : [];
  const progress = make("p", { role: "status", hidden: true }, "The board is restarting …", make("progress", { ariaLabel: "under way" }));
  showForm([named(title)], yes, [...fields, ...password, progress], async (/** @type {object} */ values) => {
    await ask(`peers/${status.peer}/${action}`, "POST", JSON.stringify(values));
    progress.hidden = false;
    for (let wasAway = false; ;) {
      await pause(CHECK_AGAIN);
      const answer = await fetch("health/ready", { cache: "no-store" }).catch(() => /** @type {Response} */ (null));
      if (answer && (answer.ok || wasAway)) break;
      wasAway ||= !answer;
    }
    location.reload();
  });
}

/** @param {Status} status */
function offerToContinue(status) {
  const [names, it] = [status.missing.join(", "), status.missing.length > 1 ? "them" : "it"];
  const open = () => confirm(status, "continue", `Continue without ${names}?`, `Continue without ${it}`, [
    sentence("Do this only for a board that is gone for good. One that is switched off or unplugged just needs to come back."),
    sentence(`Files and changes that have not reached ${status.peername} are lost, and it holds the only copy of the rest until you add a board. ` +
      "If the other side is continued too, the two go separate ways, and you will have to give up the changes of one."),
    nameField(`Type ${names} to confirm`),
  ]);
  return [sentence(`No answer from ${names}. Gone for good?`), ...(status.failure ? [report(status.failure)] : []), button(`Continue without ${it} …`, open)];
}

/**
 * @param {Status} status
 * @param {SeparatedBoard} other
 */
function describe(status, { peername, url, state }) {
  const link = url ? [make("a", { className: "button", href: `${url}/` }, "Open its page")] : [];
  /** @type {(yes: string, ...fields: HTMLElement[]) => HTMLElement} */
  const join = (yes, ...fields) => button(`${yes} …`, () => confirm(status, "rejoin", `Let ${status.peername} join ${peername}?`, yes, fields));
  /** @type {(title: string, text: string, ...controls: HTMLElement[]) => HTMLElement[]} */
  const part = (title, text, ...controls) => [make("h2", {}, named(title)), sentence(text), make("div", { className: "bar" }, ...controls, ...link)];
  if (state === "waiting") return part(`${peername} is back`, "It has stopped and kept its data, because you continued without it. Its page offers to join again.");
  if (state === "continued") {
    return part("This board has stopped", `${peername} has continued without it. Its data is unchanged.`,
      join("Join again", sentence("It keeps its copies, and fetches what is new."), make("input", { type: "hidden", name: "board", value: peername })));
  }
  return part(`${status.peername} and ${peername} have continued separately`,
    "Neither overwrites the other, and neither has the other's new files. Choose one to give up, download what only it has, and let it join the other.",
    join("Give up this board's changes", sentence(`Whatever was added or changed on ${status.peername} since they separated disappears from your files.`), nameField(`Type ${peername} to confirm`)));
}

/** @param {Status} status */
function show(status) {
  const parts = status.separated.flatMap((other) => describe(status, other));
  if (status.stopped && !parts.length) {
    parts.push(make("h2", {}, "This board has stopped"), sentence("The board that continued without it does not answer. Switch that on, or restart this one."));
  }
  document.body.classList.toggle("stopped", status.stopped);
  at("missing").replaceChildren(...(status.missing.length ? offerToContinue(status) : []));
  continuation.replaceChildren(...(status.missing.length ? offerToContinue(status).slice(1) : []));
  at("separated").replaceChildren(...parts);
  at("separated").hidden = !parts.length;
}

export async function watchRecovery() {
  for (let shown = ""; ; await pause(CHECK_EVERY)) {
    /** @type {Status | false} */
    const status = !document.hidden && await fetch("recovery").then((answer) => answer.ok && answer.json()).catch(() => false);
    if (!status || JSON.stringify(status) === shown) continue;
    shown = JSON.stringify(status);
    show(status);
  }
}
