// Prints whether checkout may run. It is off while a stop exists, and whenever that is unknown.
//
//     node kill-switch.mjs unix:/var/lib/starling/api.sock shop
//     starling put "stops/checkout/$(openssl rand -hex 16)" '{}'

import { setTimeout as sleep } from "node:timers/promises";
import { Space } from "starling-client";

const [node, name] = process.argv.slice(2);
const space = new Space(node, name, { retryMs: 0 });
const STOPS = "stops/checkout/";

/** @returns {Promise<boolean>} */
async function isStopped() {
  for await (const stop of space.list(STOPS)) {
    // A name with a further slash is not a stop of this flag.
    if (!stop.name.includes("/", STOPS.length)) return true;
  }
  return false;
}

/** @returns {Promise<boolean>} */
async function isOn() {
  try {
    // A node that has just restarted may lack the latest stops.
    return (await space.isReady()) && !(await isStopped());
  } catch {
    return false;
  }
}

for (let shown = ""; ; await sleep(500)) {
  const state = (await isOn()) ? "on" : "off";
  if (state !== shown) console.log(state);
  shown = state;
}
