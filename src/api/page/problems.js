// What needs attention, each with the buttons that put it right.

import { changeAlerts } from "./alerts.js";
import { backUpNow } from "./backups.js";
import { at, button, make, renewLines } from "./common.js";
import { attempt, sentence } from "./controls.js";
import { reviewLeftovers } from "./leftovers.js";
import { named } from "./names.js";
import { currentVisitor } from "./roles.js";
import { changeSchedule } from "./schedule.js";

/** @typedef {{ concern: string, peer?: string, what: string, command: string }} Problem */
/** @typedef {Record<"replace" | "remove", (peer: string) => void>} BoardActions */

/**
 * Empty where another part of the page has the remedy; `undefined` where only a command helps.
 * @param {Problem} problem
 * @param {BoardActions} actions
 * @returns {[string, () => void][] | undefined}
 */
function remedies({ concern, peer }, { replace, remove }) {
  /** @type {(id: string) => () => void} */
  const press = (id) => () => at(id).click();
  switch (concern) {
    case "silent": return [["Replace this board", () => replace(peer)], ["Remove this board …", () => remove(peer)]];
    case "disk": return [["Replace this board", () => replace(peer)], ["Check all files", press("scrub")]];
    case "few": case "colocated": case "votes": return [["Add a board", press("invite")]];
    case "full": return [["Open Removed", () => location.assign("#/removed")], ["Add a board", press("invite")]];
    case "failed": return [["Open Pins", () => location.assign("#/pins")]];
    case "backup": return [["Back up now", () => attempt(backUpNow)], ["Change the schedule", () => attempt(changeSchedule)]];
    case "leftovers": return [["Review …", reviewLeftovers]];
    case "logins": return [["Open People", () => location.assign("#/people")]];
    case "undelivered": return [["Change the alerts", changeAlerts]];
    case "name": return [["Change the name", press("change-address")]];
    case "leaderless": case "separated": case "lost": case "short": case "versions": case "backlog": case "opening": return [];
    default: return undefined;
  }
}

/**
 * @param {{ leader: string | null, attention: Problem[] }} overview
 * @param {BoardActions} actions
 */
export function showProblems({ leader, attention }, actions) {
  const lines = attention.map((problem) => ({ ...problem, mayAct: leader !== null && currentVisitor().role === "admin" }));
  at("attention").hidden = lines.length === 0;
  renewLines(at("attention").querySelector("ul"), lines, (/** @type {Problem} */ { concern, peer }) => `${concern} ${peer}`, (/** @type {typeof lines[0]} */ problem) => {
    const offers = remedies(problem, actions);
    const what = problem.concern === "leaderless" ? "nothing can be changed until more than half of the boards are running" : problem.what;
    const text = make("div", { className: "name" }, sentence(what), ...(offers ? [] : [make("code", {}, named(problem.command))]));
    const buttons = offers && problem.mayAct ? offers.map(([label, run]) => button(label, run, { className: "changes" })) : [];
    return make("li", { className: "row" }, text, ...buttons);
  });
}
