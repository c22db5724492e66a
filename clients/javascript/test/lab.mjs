// An example of testing with a lab. `clients/check.sh` runs this.

import assert from "node:assert/strict";
import { it } from "node:test";
import { inspect } from "node:util";
import { Lab, Refused, Unavailable } from "starling-client";

async function up(test) {
  const lab = await Lab.up({ program: process.env.TEST_BINARY });
  test.after(() => lab.close());
  return lab;
}

const count = (copy) => copy.value.n.$counter;

it("adds up the sales on both sides of a cut", async (test) => {
  const lab = await up(test);
  const [east, west] = [await lab.space("east-0"), await lab.space("west-0")];
  await lab.write("east-0", "stock/tea", { op: "increment", pointer: "/n", by: 100 });
  await lab.wait();

  await lab.cut("east", "west");
  await east.increment("stock/tea", "/n", -3);
  await west.increment("stock/tea", "/n", -5);
  const copies = await lab.read("stock/tea");
  assert.deepEqual([count(copies["east-0"]), count(copies["west-0"])], [97, 95]);
  assert.equal((await lab.status()).agreed, false);

  await lab.heal();
  await lab.wait();
  assert.deepEqual(Object.values(await lab.read("stock/tea")).map(count), [92, 92, 92, 92, 92]);
});

it("refuses an unknown node", async (test) => {
  const lab = await up(test);
  await assert.rejects(lab.kill("north-0"), (error) => error instanceof Refused && error.code === "unknown-node");
});

it("lets only the owner stop a lab", async (test) => {
  const lab = await up(test);
  const attached = new Lab(lab.url);
  await attached.close();
  await lab.status();
  await lab.close();
  const secret = lab.url.split("/")[3];
  await assert.rejects(attached.status(), (error) => error instanceof Unavailable && !inspect(error).includes(secret));
});
