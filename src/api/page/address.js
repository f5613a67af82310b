// The cluster's name and floating address, for admins.

import { ask, at, make } from "./common.js";
import { field, sentence, showForm, toast } from "./controls.js";
import { knownAddresses, learnAddresses } from "./failover.js";
import { currentVisitor } from "./roles.js";

export async function showAddress() {
  await learnAddresses();
  const { name, own, floating } = knownAddresses();
  at("address").hidden = !own || !name;
  const lines = [[name, "Leads to a board that works."], ...(floating ? [[floating, "Floating address, which keepalived moves between the boards."]] : [])];
  at("address").querySelector("ul").replaceChildren(...lines.map(([host, about]) =>
    make("li", { className: "described" }, host, make("span", { className: "quiet", textContent: about }))));
}

function changeAddress() {
  const before = knownAddresses();
  const fields = [
    field("Name", { name: "name", value: before.name, autocapitalize: "none" }),
    field("Floating address (empty for none)", { name: "floating", value: before.floating ?? "", required: false }),
    sentence("Bookmarks and network drives need the new name too, and browsers without the cluster's certificate warn once more.", "quiet"),
  ];
  showForm(["Address of the cluster"], "Save", fields, async (/** @type {{ name: string, floating: string }} */ values) => {
    const floating = values.floating.trim() || null;
    const change = { ...(values.name !== before.name && { name: values.name }), ...(floating !== (before.floating ?? null) && { floating }) };
    if (!Object.keys(change).length) return;
    const { name } = await ask("addresses", "POST", JSON.stringify(change));
    if (before.cluster === location.origin && name !== before.name) location.hostname = name;
    toast("The address was changed.");
    showAddress();
  });
}

export function prepareAddress() {
  at("change-address").hidden = currentVisitor().role !== "admin";
  at("change-address").onclick = changeAddress;
}
