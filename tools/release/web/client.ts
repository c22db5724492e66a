// Writes, patches and lists with the types that openapi-typescript generates.

import createClient from "openapi-fetch";
import type { paths } from "./schema.js";

export async function exercise(baseUrl: string) {
  const client = createClient<paths>({ baseUrl });
  const route = "/v1/spaces/{space}/docs/{name}";
  const space = "shop";
  const params = { path: { space, name: "ts/web" } };
  await client.PUT(route, { params, body: { port: 80, note: { $text: "" } } });
  await client.PATCH(route, { params, headers: { "Content-Type": "application/merge-patch+json" }, body: { tls: true } });
  await client.PATCH(route, {
    params,
    headers: { "Content-Type": "application/json-patch+json" },
    body: [{ op: "replace", path: "/port", value: 81 }],
  });
  await client.POST("/v1/spaces/{space}/ops/{name}", { params, body: { op: "splice", pointer: "/note", at: 0, insert: "hi" } });
  await client.PUT(route, { params: { path: { space, name: "ts/live" }, query: { ttl: "1h" } }, body: { port: 81 } });
  const query = { prefix: "ts/", where: "@.port == 81", values: true, entries: true };
  const { data } = await client.GET("/v1/spaces/{space}/docs", { params: { path: { space }, query } });
  return data?.items.map((item) => [item.name, item.value]);
}
