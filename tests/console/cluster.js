// Starts real nodes on free loopback ports, and sends them signed requests.

import { execFile, spawn } from "node:child_process";
import { createHash, createHmac } from "node:crypto";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { mkdtempSync, openSync, readFileSync, rmSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { promisify } from "node:util";

import { expect } from "@playwright/test";

export const ADMIN = { access_key: "console-admin", secret_key: "console-test-secret-0123456789" };
const ANY = "127.0.0.1:0";

export class Cluster {
  directory = mkdtempSync(join(tmpdir(), "entangle-console-"));
  binary = process.env.NODE_BINARY;
  credentials = ADMIN;
  nodes = [];
  #processes = [];

  path(name) {
    return join(this.directory, name);
  }

  /** Starts one member in each region. */
  async start(regions, ...flags) {
    for (const [index, region] of regions.entries()) {
      const name = `node-${index + 1}`;
      const entry = index
        ? ["--join", (await this.native("POST", "tokens", { role: "member" })).token]
        : ["--bootstrap"];
      await this.serve(name, "--name", name, "--region", region, "--mesh", await freeUdpAddress(), ...entry, ...flags);
    }
  }

  async serve(name, ...flags) {
    const node = await this.spawn("serve", "--data", this.path(name), "--s3", ANY, "--admin", ANY, ...flags);
    this.nodes.push(node);
    const status = async () => (await fetch(`http://${node.admin}/readyz`)).status;
    await expect.poll(status, { timeout: 120_000 }).toBe(200);
    await expect(() => this.request("GET", "/", { node })).toPass();
    return node;
  }

  /** Adds a group of one member. */
  async addGroup(name, region) {
    const { tokens } = await this.run("group", "add", name, "--regions", region, "--members", "1");
    return this.joinGroup(name, region, tokens[0].token);
  }

  /** Starts the only member of a group, and waits until the group can get buckets. */
  async joinGroup(name, region, token) {
    const node = await this.serve(name, "--region", region, "--mesh", await freeUdpAddress(), "--join", token);
    const state = async () => (await this.native("GET", "groups")).groups.find((group) => group.name === name).state;
    await expect.poll(state).toBe("active");
    return node;
  }

  async gateway() {
    const { token } = await this.native("POST", "tokens", { role: "gateway" });
    return this.spawn("gateway", "--join", token, "--s3", ANY, "--admin", ANY);
  }

  /** Starts a command that keeps running, and returns the document that it prints when it is ready. */
  async spawn(...command) {
    const log = this.path(`${this.#processes.length}.log`);
    const child = this.adopt(
      spawn(this.binary, ["--json", ...command], {
        env: this.#environment(),
        stdio: ["ignore", "pipe", openSync(log, "w")],
      }),
    );
    let text = "";
    for await (const line of createInterface({ input: child.stdout })) {
      text += line;
      if (!/^(\{.*)?\}$/.test(line)) continue;
      if (JSON.parse(text).ok) return { ...JSON.parse(text), process: child };
    }
    throw new Error(`${command[0]} exited: ${text} ${readFileSync(log)}`);
  }

  /** Kills the process when the cluster stops. */
  adopt(child) {
    this.#processes.push(child);
    return child;
  }

  /** Runs a command to its end, and returns its JSON. */
  async run(...command) {
    const env = { ...this.#environment(), ENTANGLE_ENDPOINT: this.nodes[0].endpoint };
    return JSON.parse((await promisify(execFile)(this.binary, ["--json", ...command], { env })).stdout);
  }

  /** `path` is percent-encoded, and the parameters in `query` are sorted. */
  async request(method, path, { body, headers = {}, query = "", node = this.nodes[0] } = {}) {
    const url = new URL(`${path}?${query}`, node.endpoint);
    const date = new Date().toISOString().replace(/[-:]|\.\d+/g, "");
    const scope = `${date.slice(0, 8)}/us-east-1/s3/aws4_request`;
    const sent = { ...headers, "x-amz-date": date, "x-amz-content-sha256": "UNSIGNED-PAYLOAD" };
    const signed = Object.entries({ ...sent, host: url.host }).sort(([a], [b]) => (a < b ? -1 : 1));
    const names = signed.map(([name]) => name).join(";");
    const canonical = [method, path, query, ...signed.map((pair) => pair.join(":")), "", names, "UNSIGNED-PAYLOAD"];
    const text = ["AWS4-HMAC-SHA256", date, scope, sha256(canonical.join("\n"))].join("\n");
    const hmac = (key, part) => createHmac("sha256", key).update(part).digest();
    const signature = [...scope.split("/"), text].reduce(hmac, `AWS4${this.credentials.secret_key}`).toString("hex");
    const authorization = `AWS4-HMAC-SHA256 Credential=${this.credentials.access_key}/${scope}, SignedHeaders=${names}, Signature=${signature}`;
    const response = await fetch(url, { method, body, headers: { ...sent, authorization } });
    const result = await response.text();
    if (!response.ok) throw new Error(`${method} ${path}: ${response.status} ${result}`);
    return result;
  }

  put(bucket, key, body, options = {}) {
    return this.request("PUT", objectPath(bucket, key), { body, ...options });
  }

  async native(method, route, document) {
    return JSON.parse(
      (await this.request(method, `/_entangle/v1/${route}`, { body: JSON.stringify(document) })) || "null",
    );
  }

  async stop() {
    const running = this.#processes.filter((child) => child.exitCode === null && child.signalCode === null);
    await Promise.all(running.map((child) => child.kill("SIGKILL") && once(child, "exit")));
    rmSync(this.directory, { recursive: true, force: true });
  }

  #environment() {
    const { access_key, secret_key } = this.credentials;
    return {
      TMPDIR: this.directory,
      AWS_EC2_METADATA_DISABLED: "true",
      ENTANGLE_ACCESS_KEY: access_key,
      ENTANGLE_SECRET_KEY: secret_key,
    };
  }
}

export const sha256 = (bytes) => createHash("sha256").update(bytes).digest("hex");

export function objectPath(bucket, key) {
  const escape = (char) => `%${char.charCodeAt(0).toString(16).toUpperCase()}`;
  return `/${bucket}/${encodeURIComponent(key)
    .replace(/[!'()*]/g, escape)
    .replaceAll("%2F", "/")}`;
}

export async function freeUdpAddress() {
  const socket = createSocket("udp4").bind(0, "127.0.0.1");
  await once(socket, "listening");
  const { port } = socket.address();
  socket.close();
  return `127.0.0.1:${port}`;
}

export async function freeTcpAddress() {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address();
  await once(server.close(), "close");
  return `127.0.0.1:${port}`;
}
