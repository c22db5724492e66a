// Registers an instance of a service, and prints all its instances whenever they change.
//
//     node registry.mjs SOCKET SPACE web 10.0.0.5:80

import { Space } from "./starling.mjs";

const [socketPath, name, service, address] = process.argv.slice(2);
const space = new Space(socketPath, name);
space.keepAlive(`svc/${service}/${address}`, { address }, 6);
for await (const instances of space.follow(`svc/${service}/`)) {
  console.log(JSON.stringify([...instances.values()].flatMap((instance) => instance.address ?? []).sort()));
}
