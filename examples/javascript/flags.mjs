// Prints the enabled feature flags whenever they change.
//
//     node flags.mjs SOCKET SPACE
//     starling put flags/checkout '{"enabled": true}'

import { Space } from "./starling.mjs";

const [socketPath, space] = process.argv.slice(2);
for await (const flags of new Space(socketPath, space).follow("flags/")) {
  console.log(JSON.stringify([...flags.keys()].filter((name) => flags.get(name).enabled).sort()));
}
