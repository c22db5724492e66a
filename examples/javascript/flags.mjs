// Prints the enabled feature flags whenever they change.
//
//     node flags.mjs unix:/var/lib/starling/api.sock shop
//     starling put flags/checkout '{"enabled": true}'

import { Space } from "starling-client";

const [node, name] = process.argv.slice(2);
for await (const flags of await new Space(node, name).follow("flags/")) {
  console.log(JSON.stringify([...flags].filter(([, flag]) => flag.enabled).map(([name]) => name).sort()));
}
