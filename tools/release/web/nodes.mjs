// Real nodes on loopback, of the binary in the first argument. They end with this process.

import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { createInterface } from "node:readline";

export const binary = process.argv[2];
const home = mkdtempSync(`${tmpdir()}/starling-`);
const children = [];
process.on("SIGTERM", () => process.exit(1));
process.on("exit", () => {
  children.forEach((child) => child.kill("SIGKILL"));
  rmSync(home, { recursive: true, maxRetries: 5 });
});

export class Node {
  constructor(name) {
    this.name = name;
    this.env = { PATH: process.env.PATH, STARLING_DATA_DIR: `${home}/${name}` };
  }

  /** Starts a command and waits for its first line of JSON. */
  async spawn(...args) {
    const child = spawn(binary, ["--output=json", ...args], { env: this.env, stdio: ["ignore", "pipe", "ignore"] });
    children.push(child);
    const [line] = await once(createInterface(child.stdout), "line", { signal: AbortSignal.timeout(60_000) });
    return { child, ...JSON.parse(line) };
  }

  async start(...flags) {
    const local = ["--no-mdns", "--profile=lan", "--listen=/ip4/127.0.0.1/tcp/0"];
    ({ child: this.child, key: this.key } = await this.spawn("up", "--name", this.name, ...local, ...flags));
    return this;
  }

  pipe(input, ...args) {
    return execFileSync(binary, args, { env: this.env, input, encoding: "utf8", maxBuffer: 2 ** 28 }).trim();
  }

  run(...args) {
    return this.pipe("", ...args);
  }
}
