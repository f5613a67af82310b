// How far the uploads have come, in words.

import { bytes, number } from "./common.js";

/** The speed is that of the last so many milliseconds, and is not trusted before so many. */
const WINDOW = 20_000;
const WARM_UP = 2_000;

/** @param {number} seconds */
function duration(seconds) {
  if (seconds < 55) return `${Math.max(Math.ceil(seconds / 5), 1) * 5} s`;
  const minutes = Math.round(seconds / 60);
  return minutes < 60 ? `${minutes} min` : `${Math.floor(minutes / 60)} h ${minutes % 60} min`;
}

export class UploadProgress {
  files = 0;
  filesSent = 0;
  size = 0;
  sent = 0;
  /** @type {{ time: number, sent: number }[]} */
  #samples = [];

  /** @returns {number | null} */
  #secondsLeft() {
    const time = performance.now();
    // An upload that had to start again has gone backwards.
    this.#samples = this.#samples.filter((sample) => time - sample.time < WINDOW && sample.sent <= this.sent);
    this.#samples.push({ time, sent: this.sent });
    const [first] = this.#samples;
    const speed = (this.sent - first.sent) / (time - first.time);
    return time - first.time >= WARM_UP && speed > 0 ? (this.size - this.sent) / speed / 1_000 : null;
  }

  describe() {
    const left = this.#secondsLeft();
    return [
      this.files > 1 && `${number(this.filesSent)} of ${number(this.files)} files`,
      `${bytes(this.sent)} of ${bytes(this.size)}`,
      left && `about ${duration(left)} left`,
    ].filter(Boolean).join(" · ");
  }
}
