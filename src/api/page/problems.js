// What needs attention, each with the buttons that put it right.

import { changeAlerts } from "./alerts.js";
import { backUpNow } from "./backups.js";
import { ask, at, button, make, renewLines } from "./common.js";
import { agreed, attempt, sentence } from "./controls.js";
import { revealLostFiles } from "./damage.js";
import { reviewLeftovers } from "./leftovers.js";
import { named } from "./names.js";
import { continuation } from "./recovery.js";
import { currentVisitor } from "./roles.js";
import { changeSchedule } from "./schedule.js";

/** @typedef {{ reason: string, count: number, example: string }} Unfetched */
/** @typedef {{ concern: string, peer?: string }} Cause */
/** @typedef {Cause & { title?: string, severity?: string, remedy?: string, cause?: Cause, what: string, command: string, unfetched?: Unfetched[] }} Problem */
/** @typedef {Record<"replace" | "remove", (peer: string) => void>} BoardActions */

const SEVERITIES = ["critical", "warning", "advice"];

/** @param {Cause} problem */
const identity = ({ concern, peer }) => `${concern} ${peer}`;

/**
 * @param {Unfetched[]} groups
 * @returns {[string, () => void][]}
 */
function fetchRemedies(groups) {
  const only = groups.length === 1 && groups[0].count === 1 && groups[0].example;
  const links = [only ? ["Open the pin", `#/pins?q=${only}`] : ["Open Pins", "#/pins?state=failed"]];
  if (groups.some(({ reason }) => reason === "private")) links.push(["Public network", "#/public"]);
  return links.map(([text, place]) => [text, () => location.assign(place)]);
}

/**
 * Empty where another part of the page has the remedy; `undefined` where only a command helps.
 * @param {Problem} problem
 * @param {BoardActions} actions
 * @returns {[string, () => void][] | undefined}
 */
function remedies({ concern, peer, unfetched }, { replace, remove }) {
  /** @type {(id: string) => () => void} */
  const press = (id) => () => at(id).click();
  switch (concern) {
    case "silent": return [["Replace this board", () => replace(peer)], ["Remove this board …", () => remove(peer)]];
    case "disk": return [["Replace this board", () => replace(peer)], ["Check all files", press("scrub")]];
    case "few": case "colocated": case "votes": return [["Add a board", press("invite")]];
    case "full": return [["Open Removed", () => location.assign("#/removed")], ["Add a board", press("invite")]];
    case "power": return [["Check all files", press("scrub")]];
    case "lost": return [["Show the files", revealLostFiles]];
    case "failed": return [["Open Pins", () => location.assign("#/pins?state=failed")]];
    case "unfetched": return fetchRemedies(unfetched);
    case "backup": return [["Back up now", () => attempt(backUpNow)], ["Change the schedule", () => attempt(changeSchedule)]];
    case "leftovers": return [["Review …", reviewLeftovers]];
    case "restore": return [["Discard the restore …", () => attempt(discardRestores)]];
    case "stale": case "mirror": return [["Open Mirrors", () => location.assign("#/shared")]];
    case "logins": return [["Open People", () => location.assign("#/people")]];
    case "undelivered": return [["Change the alerts", changeAlerts]];
    case "name": return [["Change the name", press("change-address")]];
    case "leaderless": case "separated": case "short": case "versions": case "backlog": case "opening": return [];
    default: return undefined;
  }
}

/**
 * @param {{ leader: string | null, attention: Problem[], content: { never_fetched?: Unfetched[] } }} overview
 * @param {BoardActions} actions
 */
export function showProblems({ leader, attention, content }, actions) {
  const mayAct = leader !== null && currentVisitor().role === "admin";
  /** @type {Map<string, Problem[]>} */
  const groups = new Map();
  for (const problem of attention.filter(({ cause }) => !cause)) {
    // Boards with the same trouble share an item, unless each needs buttons of its own.
    const key = [problem.concern, problem.remedy ?? problem.what, mayAct && problem.concern !== "full" && problem.peer].join();
    groups.set(key, [...groups.get(key) ?? [], problem]);
  }
  const items = [...groups.values()].map((group) => {
    const problem = { ...group[0], title: [...new Set(group.map(({ title }) => title))].join(". ") };
    const effects = attention.filter(({ cause }) => cause && group.includes(attention.find((other) => identity(other) === identity(cause))));
    const severity = SEVERITIES.find((level) => [problem, ...effects].some((one) => (one.severity ?? "warning") === level));
    return { ...problem, severity, effects, unfetched: content.never_fetched, mayAct };
  });
  items.sort((one, other) => SEVERITIES.indexOf(one.severity) - SEVERITIES.indexOf(other.severity));
  at("attention").hidden = items.length === 0;
  renewLines(at("attention").querySelector("ul"), items, (/** @type {Problem} */ problem) => `${identity(problem)} ${problem.command}`,
    (/** @type {typeof items[0]} */ problem) => item(problem, actions));
}

/**
 * @param {Problem & { effects: Problem[], mayAct: boolean }} problem
 * @param {BoardActions} actions
 */
function item(problem, actions) {
  const [offers, concerns] = [remedies(problem, actions), [problem, ...problem.effects].map(({ concern }) => concern)];
  // After a failover, the answer can come from a board before 0.27, which sends no title.
  const text = make("div", { className: "name" }, ...(problem.title ? [make("h3", {}, named(problem.title))] : []), sentence(problem.remedy ?? problem.what));
  if (!offers) text.append(make("code", {}, named(problem.command)));
  if (problem.effects.length) text.append(foldedEffects(problem.effects));
  const buttons = offers && problem.mayAct ? offers.map(([label, run]) => button(label, run, { className: "changes" })) : [];
  const line = make("li", { className: `row ${problem.severity}` }, text, ...buttons, ...(concerns.includes("leaderless") ? [continuation] : []));
  line.dataset.concerns = concerns.join(" ");
  return line;
}

/** @param {Problem[]} effects The most urgent first. */
function foldedEffects(effects) {
  const [first, ...others] = effects;
  const summary = `As a result: ${first.title[0].toLowerCase()}${first.title.slice(1)}${others.length ? `, and ${others.length} more` : ""}`;
  return make("details", {}, make("summary", {}, named(summary)), sentence(first.remedy), ...others.map(({ title, remedy }) => sentence(`${title}. ${remedy}`)));
}

async function discardRestores() {
  const effect = "The files that are back stay. The rest has to be read from the backup again, and a restore that is still running stops. "
    + "Users who know the CIDs of its private files may read them until you run `pinfold ipfs gc` on a board.";
  if (await agreed(["Discard the unfinished restore?"], "Discard", sentence(effect))) await ask("restore", "DELETE");
}
