// A minimal client for a node's Unix socket, with Node.js's standard library only.

import http from "node:http";
import { json } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";

async function pauseOrThrow(error) {
  if (error.status < 500 && !error.message.startsWith("not joined yet")) throw error;
  console.error(`retrying: ${error.message}`);
  await sleep(1000);
}

async function* lines(response) {
  let rest = "";
  for await (const chunk of response.setEncoding("utf8")) {
    const complete = (rest + chunk).split("\n");
    rest = complete.pop();
    yield* complete;
  }
  throw new Error("the node closed the stream");
}

export class Space {
  constructor(socketPath, name) {
    this.socketPath = socketPath;
    this.path = `/v1/spaces/${encodeURIComponent(name)}`;
  }

  async request(method, path, body) {
    const response = await new Promise((resolve, reject) => {
      const request = http.request({ socketPath: this.socketPath, method, path: this.path + path }, resolve);
      // An idle watch gets a comment every 15 seconds.
      request.setTimeout(45_000, () => request.destroy()).on("error", reject).end(body);
    });
    if (response.statusCode < 400) return response;
    throw Object.assign(new Error((await json(response)).detail), { status: response.statusCode });
  }

  /** Refreshes an expiring entry forever. */
  async keepAlive(name, value, ttlSeconds) {
    const path = `/docs/${encodeURIComponent(name)}?ttl=${ttlSeconds}s`;
    for (;;) {
      try {
        await json(await this.request("PUT", path, JSON.stringify(value)));
        await sleep((ttlSeconds * 1000) / 3);
      } catch (error) {
        await pauseOrThrow(error);
      }
    }
  }

  /** Yields all values under a prefix, at first and after each change. Each connection reads them anew. */
  async *follow(prefix) {
    const query = new URLSearchParams({ prefix, initial: true, entries: true });
    for (;;) {
      const values = new Map();
      let synced = false;
      try {
        for await (const line of lines(await this.request("GET", `/watch?${query}`))) {
          synced ||= line === "event: synced";
          if (!line.startsWith("data: ")) continue;
          const { name, value } = JSON.parse(line.slice(6));
          if (value) values.set(name.slice(prefix.length), value);
          else if (name) values.delete(name.slice(prefix.length));
          if (synced) yield new Map(values);
        }
      } catch (error) {
        await pauseOrThrow(error);
      }
    }
  }
}
