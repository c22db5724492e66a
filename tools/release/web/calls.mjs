// One call of every operation in the OpenAPI document, for the generated clients, and the nodes that they run against.

import { freePort, Node } from "./nodes.mjs";

const PAST = "2020-01-01T00:00:00Z";
const SALE = [
  { op: "put", doc: "orders/1", value: { sku: "tea" }, if_absent: true },
  { op: "increment", doc: "stock/tea", pointer: "/sold", by: 1 },
];

/** Starts a hub and a shop with a conflict, so that few lists are empty. Returns the hub's URL and the calls, in order. */
export async function prepare(name) {
  const [http, peer] = [`127.0.0.1:${await freePort()}`, `/ip4/127.0.0.1/tcp/${await freePort()}`];
  const hub = await new Node(`${name}-hub`).start(`--http=${http}`, "--http-without-token");
  const till = await new Node(`${name}-till`).start();
  hub.run("space", "create", "shop");
  till.pipe(hub.run("invite", "--role", "writer"), "join", "-");
  const [base] = JSON.parse(hub.run("put", "web", '{"port":80,"note":{"$text":""}}', "--output=json")).heads;
  for (const port of [81, 82]) hub.run("put", "web", `{"port":${port},"note":{"$text":""}}`, "--base", base);
  hub.run("put", "svc/a", '{"address":"a:80"}', "--ttl", "1h");
  hub.run("put", ".starling-rules", '{"stock/":"@.sold >= 0"}');
  hub.run("wait", "--nodes", "2", "--timeout", "60s");
  till.run("space", "create", "other");
  const ticket = till.run("invite", "--space", "other");
  const { statements } = await (await fetch(`http://${http}/v1/spaces/shop/statements`)).json();

  // `path` defaults to the space `shop` and the document `web`. A call must succeed, unless it names a problem `code`.
  const plain = `health ready metrics openapi status fleet backup compact log_level list_peers list_spaces show_space
    list_members charter export_charter list_invites list_conflicts list_space_conflicts blame document_history
    space_history list_quarantine list_forks list_targets retention`;
  const calls = [
    ...plain.split(/\s+/).map((id) => ({ id })),
    { id: "verify", body: { repair: false } },
    { id: "set_log_level", body: { filter: "info" } },
    { id: "create_token", body: { name: "till", role: "writer", space: "shop" } },
    { id: "list_tokens" },
    { id: "revoke_token", path: { token: "till" } },
    { id: "compare", body: { nodes: [till.name] } },
    { id: "wait", body: { nodes: "all", timeout_ms: 1000 } },
    { id: "put_document", path: { name: "a b/é?#%" }, query: { confirm: "1" }, body: { n: 1 } },
    { id: "patch_document", type: "application/merge-patch+json", body: { tls: true } },
    { id: "operate", body: { op: "splice", pointer: "/note", at: 0, insert: "hi" } },
    { id: "read_document", query: { pointer: "/note" }, returns: { $text: "hi" } },
    { id: "list_documents", query: { where: "@.tls == true", values: true, entries: true } },
    { id: "diff", query: { from: base } },
    { id: "space_diff", query: { from: PAST } },
    { id: "undo", body: { author: hub.name, since: PAST, dry_run: true } },
    { id: "revert", body: { prefix: "", to: PAST, dry_run: true } },
    { id: "batch", type: "application/x-ndjson", body: { op: "put", doc: "line", value: {} } },
    { id: "transact", query: { confirm: "1" }, body: { writes: SALE } },
    { id: "rules", query: { prefix: "stock/" } },
    { id: "watch", query: { initial: true } },
    { id: "delete_document", path: { name: "a b/é?#%" } },
    { id: "invite", body: { role: "reader", uses: 1 } },
    { id: "grant", body: { member: till.name, role: "admin", dry_run: true } },
    { id: "submit_statements", body: { statements } },
    { id: "set_retention", body: { period_s: 90 * 86_400 } },
    { id: "erase", body: { doc: "web", dry_run: true } },
    { id: "dismiss", body: { code: "not-synced" } },
    { id: "create_space", body: { name: "spare" } },
    { id: "leave_space", path: { space: "spare" }, query: { force: true } },
    { id: "join", body: { ticket } },
    { id: "add_peer", body: { address: peer } },
    { id: "remove_peer", query: { address: peer } },
    { id: "block_peer", path: { id: till.key }, body: { for_s: 60 } },
    { id: "unblock_peer", path: { id: till.key } },
    { id: "revoke", body: { members: [till.name] } },
    { id: "late_changes" },
    { id: "readmit_all", body: { author: till.key, dry_run: true } },
    { id: "readmit", body: { doc: "web", change: "0".repeat(64) }, code: "unknown-heads" },
  ];
  return { url: `http://${http}`, calls };
}
