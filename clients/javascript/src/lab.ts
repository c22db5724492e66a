// The HTTP API of `starling lab`, for tests. No request is retried, because the lab's writes are not idempotent.

/// <reference lib="esnext.disposable" preserve="true" />

import { isTransient, Refused, StarlingError, Unavailable } from "./errors.js";
import { encode, type Json, type JsonObject } from "./json.js";
import { host, type Hosted } from "./lab-process.js";
import { Space } from "./node-space.js";
import { nodePlatform } from "./platform-node.js";
import type { Written } from "./space.js";
import { describe, type Options, type Request, Transport } from "./transport.js";

/** The origin, and the secret as the path. */
const LAB_URL = /^(http:\/\/[\w.:[\]-]+)\/\w+\/?$/;

export interface LabOptions {
  /** A scenario's name or file. Default: east-0, east-1, east-2, west-0 and west-1. */
  scenario?: string;
  /** The `starling` program. Default: the one on PATH. */
  program?: string;
}

export interface LabNode {
  name: string;
  group: string;
  state: "starting" | "running" | "paused" | "stopped" | "failed";
  /** The node's address, `unix:PATH`. */
  api: string;
  data_dir: string;
  error?: string;
}

export interface LabLink {
  a: string;
  b: string;
  state: "up" | "impaired" | "slow" | "cut";
  delay_ms?: number;
}

/** The state of a lab. It omits the URL, so that a failed assertion does not print the secret. */
export interface LabStatus {
  scenario: string;
  space: string;
  nodes: LabNode[];
  links: LabLink[];
  /** The sets of running nodes that have the same changes. */
  agreement: string[][];
  agreed: boolean;
  error?: string;
}

/** One node's copy of a document. */
export interface LabCopy {
  /** Absent if the node has no such document, or could not be read. */
  value?: JsonObject;
  conflicts: { pointer: string; values: JsonObject[] }[];
  /** Why the node could not be read, such as being stopped. */
  error?: string;
}

/**
 * A fleet of real nodes that takes faults on request. `a`, `b` and `nodes` are a node, a group or `all`. An error response
 * throws `Refused`, and a lab that does not answer `Unavailable`.
 */
export class Lab {
  readonly #url: string;
  readonly #origin: string;
  readonly #transport: Transport;
  #hosted?: Hosted;

  /** Attaches to a running lab. Default: the one in STARLING_LAB_URL. */
  constructor(url: string | undefined = process.env.STARLING_LAB_URL) {
    if (!url) throw new StarlingError("STARLING_LAB_URL is not set: use `starling lab run`, pass a URL, or call Lab.up()");
    const parts = LAB_URL.exec(url.trim());
    if (!parts || !parses(parts[0])) throw new TypeError("invalid lab URL: use the one that `starling lab status` prints");
    this.#url = parts[0];
    this.#origin = parts[1];
    this.#transport = new Transport(nodePlatform, this.#url, {});
  }

  /** Starts a private lab. It stops at `close`, or when this process ends. */
  static async up({ scenario, program = "starling" }: LabOptions = {}): Promise<Lab> {
    const hosted = await host(program, scenario);
    const lab = new Lab(hosted.url);
    lab.#hosted = hosted;
    return lab;
  }

  /** The address of the lab's web page. It contains a secret. */
  get url(): string {
    return this.#url;
  }

  /** Stops a private lab and deletes its data. An attached lab keeps running, with its faults. */
  async close(): Promise<void> {
    await this.#hosted?.stop();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }

  /** Returns the nodes, the links and who agrees with whom. */
  async status(): Promise<LabStatus> {
    return this.#status({ method: "GET", path: "/api/status" });
  }

  /** Blocks the links between two sides. */
  async cut(a: string, b = "all"): Promise<LabStatus> {
    return this.#status(post("cut", { a, b }));
  }

  /** Removes the cuts and delays between two sides. */
  async heal(a = "all", b = "all"): Promise<LabStatus> {
    return this.#status(post("heal", { a, b }));
  }

  /** Sets the latency in each direction. A delay of 0 undoes it. */
  async slow(a: string, b: string, delayMs: number): Promise<LabStatus> {
    return this.#status(post("slow", { a, b, delay_ms: Math.round(delayMs) }));
  }

  /** Sends SIGKILL. The nodes keep their data. */
  async kill(nodes: string): Promise<LabStatus> {
    return this.#status(post("kill", { nodes }));
  }

  /** Starts nodes again with the same data and address. */
  async start(nodes: string): Promise<LabStatus> {
    return this.#status(post("start", { nodes }));
  }

  /** Sends SIGSTOP. */
  async pause(nodes: string): Promise<LabStatus> {
    return this.#status(post("pause", { nodes }));
  }

  /** Sends SIGCONT. */
  async resume(nodes: string): Promise<LabStatus> {
    return this.#status(post("resume", { nodes }));
  }

  /** Waits until the running nodes have the same changes. On timeout, throws `Refused` with `not-agreed`. */
  async wait(timeoutMs = 120_000): Promise<LabStatus> {
    const waitMs = Math.round(timeoutMs);
    return this.#status({ ...post("wait", { timeout_ms: waitMs }), waitMs });
  }

  /** Writes on one node. `edit` is `{ op: "put", value }`, `{ op: "delete" }` or a node's operation. */
  async write(node: string, name: string, edit: { op: string; [field: string]: Json }): Promise<Written> {
    type Response = Pick<Written, "heads" | "changed" | "value"> & { created?: true; conflict?: true };
    const { heads, changed, created = false, conflict = false, value } = await this.#send<Response>(post("write", { ...edit, node, doc: name }));
    return { heads, changed, created, conflict, ...(value !== undefined && { value }) };
  }

  /** Reads a document on every node, and returns the copies by node name. */
  async read(name: string): Promise<Record<string, LabCopy>> {
    type Response = { items: (Partial<LabCopy> & { node: string })[] };
    const { items } = await this.#send<Response>({ method: "GET", path: "/api/document", query: { name } });
    return Object.fromEntries(items.map(({ node, ...copy }) => [node, { conflicts: [], ...copy }]));
  }

  /** Returns a client for the lab's space on one node. */
  async space(node: string, options: Pick<Options, "retryMs" | "atMostOnce" | "onRetry"> = {}): Promise<Space> {
    const { nodes, space } = await this.status();
    const found = nodes.find(({ name }) => name === node);
    if (!found) throw new StarlingError(`unknown node "${node}": expected one of ${nodes.map(({ name }) => name).join(", ")}`);
    return new Space(found.api, space, options);
  }

  async #status(request: Request): Promise<LabStatus> {
    const status = await this.#send<LabStatus & { url?: string }>(request);
    delete status.url;
    return status;
  }

  async #send<Body>(request: Request): Promise<Body> {
    try {
      return (await this.#transport.attempt<Body>(request)).body;
    } catch (error) {
      if (error instanceof Refused || !isTransient(error)) throw error;
      throw new Unavailable(`the lab at ${this.#origin} is unavailable: ${describe(error as Error)}; check that it is still running`, error);
    }
  }
}

const post = (route: string, body: JsonObject): Request => ({ method: "POST", path: `/api/${route}`, body: encode(body) });

/** The error of `new URL` would contain the secret. */
function parses(url: string): boolean {
  try {
    return Boolean(new URL(url));
  } catch {
    return false;
  }
}
