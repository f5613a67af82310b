// A board's zone and vote, and the limit between zones.

import { ask } from "./common.js";
import { choice, field, sentence, showForm, toast } from "./controls.js";
import { named } from "./names.js";

const MINUTES_PER_DAY = 24 * 60;
const BYTES_PER_MEGABIT = 125_000;

/**
 * @param {{ peer: string, peername: string, role: string, zone?: string, no_vote?: boolean }} board
 * @param {() => Promise<unknown>} renew
 */
export function chooseZone(board, renew) {
  const votes = [["on", "Yes"], ["off", "No: changes never wait for it"]];
  showForm(["Where is ", named(board.peername), "?"], "Save", [
    sentence("Give all boards in one house the same zone. Every zone gets a copy, and an upload waits only for its own.", "quiet"),
    field("Zone", { name: "zone", value: board.zone ?? "home", autocapitalize: "none" }),
    ...(board.role === "witness" ? [] : [choice("It votes", "vote", votes, board.no_vote ? "off" : "on")]),
  ], async (/** @type {{ zone: string, vote?: string }} */ { zone, vote }) => {
    const { warning } = await ask(`peers/${board.peer}/zone`, "POST", JSON.stringify({ zone, vote: vote !== "off" }));
    if (warning) toast(`Saved, but ${warning}.`);
    renew();
  });
}

/** @param {number} minutes */
const ofDay = (minutes) => (minutes + MINUTES_PER_DAY) % MINUTES_PER_DAY;

/** @param {number} minute After midnight UTC. */
const localTime = (minute) => new Date(ofDay(minute - new Date().getTimezoneOffset()) * 60_000).toISOString().slice(11, 16);

/** @param {string} time */
const utcMinute = (time) => ofDay(Date.parse(`1970-01-01T${time}Z`) / 60_000 + new Date().getTimezoneOffset());

export async function chooseLimit() {
  /** @type {{ bytes_per_second: number | null, except: number[] | null }} */
  const { bytes_per_second, except } = await ask("zones/limit");
  const times = except?.map(localTime) ?? ["", ""];
  showForm(["Traffic between zones"], "Save", [
    field("At most, in Mbit/s (empty for no limit)", { name: "rate", type: "number", min: 0.4, step: "any", required: false, value: bytes_per_second / BYTES_PER_MEGABIT || "" }),
    field("No limit from", { name: "from", type: "time", required: false, value: times[0] }),
    field("until", { name: "until", type: "time", required: false, value: times[1] }),
  ], async (/** @type {Record<"rate" | "from" | "until", string>} */ { rate, from, until }) => {
    if (!from !== !until) throw new Error("One time is missing: fill in both, or neither.");
    const limit = rate ? { bytes_per_second: Math.round(Number(rate) * BYTES_PER_MEGABIT), except: from ? [from, until].map(utcMinute) : null } : {};
    await ask("zones/limit", "PUT", JSON.stringify(limit));
    toast("The limit was saved.");
  });
}
