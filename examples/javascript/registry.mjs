// Registers an instance of a service, and prints all its instances whenever they change.
//
//     node registry.mjs unix:/var/lib/starling/api.sock shop web 10.0.0.5:80

import { Space } from "starling-client";

const [node, name, service, address] = process.argv.slice(2);
const space = new Space(node, name);
const registration = await space.register(`svc/${service}/${address}`, { address }, 30_000);
const follower = await space.follow(`svc/${service}/`);
process.once("SIGINT", () => follower.close());
for await (const instances of follower) {
  console.log(JSON.stringify([...instances.values()].flatMap((instance) => instance.address ?? []).sort()));
}
await registration.close();
