// What the installed package's types accept and refuse. `clients/check.sh` compiles this and does not run it.

import { type Json, type JsonObject, Space } from "starling-client";

interface Service {
  port: number;
  tags?: string[];
}

export async function write(space: Space, service: Service, object: JsonObject, value: Json): Promise<void> {
  await space.put("d", service);
  await space.put("d", { ...object, value });
  await space.set("d", "/value", value);
  await space.patch("d", [{ op: "add", path: "/a", value }, { op: "remove", path: "/b" }]);
  await space.batch([{ op: "put", doc: "d", value: service }, { op: "put", doc: "e", value: { a: 1 } }, { op: "delete", doc: "f" }]);
  await space.transact([{ op: "put", doc: "d", value: service, if_absent: true }, { op: "delete", doc: "f", if_heads: [] }], { confirm: 1 });
  await space.delete("d", { confirm: "reachable" });
  // @ts-expect-error A transaction's line has no base.
  await space.transact([{ op: "put", doc: "d", value: service, base: [] }]);
  // @ts-expect-error A precondition belongs to a line.
  await space.transact([], { ifAbsent: true });
  // @ts-expect-error A promise is not a document.
  await space.put("d", Promise.resolve(service));
  // @ts-expect-error JSON has no bytes.
  await space.put("d", { key: new Uint8Array(1) });
}

export async function read(space: Space, signal: AbortSignal): Promise<void> {
  await space.get("d", { allowStale: true });
  for await (const event of space.watch("records/", { initial: true, signal })) {
    if (event.kind === "changed") await space.put(event.name, event.value, { ifHeads: event.heads });
    // @ts-expect-error A deletion has no value.
    if (event.kind === "deleted") await space.put(event.name, event.value);
  }
}
