// The page of a board: files, links, what was removed, pins, and the boards.

import { at } from "./common.js";
import { prepareAddress, showAddress } from "./address.js";
import { prepareAlerts, showAlerts } from "./alerts.js";
import { prepareBackups, showBackups } from "./backups.js";
import { showOverview } from "./boards.js";
import { dismissError } from "./controls.js";
import { prepareScrub } from "./damage.js";
import { connectDevice } from "./devices.js";
import { followLosses } from "./lost-marks.js";
import { learnAddresses, watchBoard } from "./failover.js";
import { prepareFiles, showFiles } from "./files.js";
import { prepareInviting, showInvitations } from "./invitations.js";
import { showLinks } from "./links.js";
import { prepareMachine } from "./machine.js";
import { prepareMirrors, showMirrors } from "./mirrors.js";
import { preparePeople, showPeople, showTokens } from "./people.js";
import { preparePins, showPins } from "./pin-list.js";
import { here, openPlace } from "./places.js";
import { showPublic } from "./public.js";
import { watchRecovery } from "./recovery.js";
import { prepareRemoved, showRemoved } from "./removed.js";
import { applyRole, isLimited } from "./roles.js";
import { enter } from "./session.js";
import { chosen, upload } from "./uploads.js";
import { prepareViewer } from "./viewer.js";
import { prepareWelcome } from "./welcome.js";

const RENEWED_EVERY = 30_000;
/** Much may happen at once: it is looked at so long after the first of it, in milliseconds. */
const GATHERED = 1_000;

const PLACES = { files: showFiles, shared: () => { showLinks(); showMirrors(); }, removed: showRemoved, pins: showPins, public: showPublic, tokens: showTokens, people: showPeople, boards: () => { showInvitations(); showAddress(); showAlerts(); showBackups(); } };
const showPlace = () => PLACES[here().place]();

let overview = null;

/** Asks for everything that may have changed since. An overview can take seconds, so only one is asked for at a time. */
function renew() {
  if (document.hidden) return;
  showPlace();
  learnAddresses();
  if (overview) return;
  const own = overview = (isLimited() ? followLosses(true) : showOverview()).finally(() => { if (overview === own) overview = null; });
}

let news = null;
let gathering = null;

/** Hears at once of what happens, while somebody looks: a board has few places for listeners. */
function listen() {
  news?.close();
  if (document.hidden) return;
  news = new EventSource("events?files=true");
  // The stream also breaks when the session ends.
  news.addEventListener("error", renew);
  for (const kind of ["file", "put", "moved", "removed", "notice", "missed"]) {
    news.addEventListener(kind, () => {
      gathering ??= setTimeout(() => { gathering = null; renew(); }, GATHERED);
    });
  }
}

prepareViewer();
prepareFiles();
prepareRemoved();
preparePins();
prepareInviting();
prepareScrub(showOverview);
for (const input of [at("files"), at("folder")]) {
  input.addEventListener("change", () => {
    upload(chosen([...input.files]), here().path);
    input.value = "";
  });
}
for (const offer of document.querySelectorAll(".connect")) offer.addEventListener("click", connectDevice);

const visitor = await enter();
if (visitor) {
  applyRole(visitor);
  preparePeople();
  prepareMachine(visitor);
  prepareWelcome(visitor);
  prepareAddress();
  prepareAlerts();
  prepareMirrors();
  prepareBackups(showOverview);
  at("diagnostics").hidden = !visitor.admin;
  if (visitor.admin) watchRecovery();
  document.addEventListener("visibilitychange", () => { listen(); renew(); });
  setInterval(() => {
    // A browser does not try again where it was refused.
    if (news?.readyState === EventSource.CLOSED) listen();
    renew();
  }, RENEWED_EVERY);
  document.addEventListener("changed", showPlace);
  addEventListener("hashchange", () => {
    const part = openPlace();
    dismissError();
    showPlace();
    part.querySelector("h2[tabindex]")?.focus({ preventScroll: true });
  });
  openPlace();
  listen();
  renew();
  document.addEventListener("answering", () => {
    // The one under way may wait for a board that has gone.
    overview = null;
    listen();
    renew();
  });
  watchBoard();
}
