// The alert rules and the dashboard in deploy/, with promtool and with a Prometheus that scrapes a cluster.

import { execFileSync, spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { join } from "node:path";
import { pathToFileURL } from "node:url";

import { expect, test } from "@playwright/test";

import { Cluster } from "./cluster.js";

const path = (name) => join(process.env.REPOSITORY, name);
const read = (name) => readFileSync(path(name), "utf8");
const RULES = "deploy/prometheus/alerts.yml";
const RULE_TESTS = "deploy/prometheus/alerts_test.yml";
const all = (text, pattern) => [...text.matchAll(pattern)].map((match) => match[1]);

test("promtool accepts the rules, and each has a test that fires it and an entry in the manual", () => {
  execFileSync("promtool", ["check", "rules", "--lint-fatal", path(RULES)], { stdio: "inherit" });
  execFileSync("promtool", ["test", "rules", path(RULE_TESTS)], { stdio: "inherit" });
  const alerts = all(read(RULES), /- alert: (\w+)/g);
  expect(alerts.length).toBeGreaterThan(0);
  expect(new Set(all(read(RULE_TESTS), /alertname: (\w+)\n.*\n +exp_alerts:\n +- /g))).toEqual(new Set(alerts));
  expect(all(read("docs/troubleshooting.md"), /^### (Entangle\w+)$/gm)).toEqual(alerts);
  expect(all(read(RULES), /runbook_url: docs\/troubleshooting.md#(\w+)/g)).toEqual(
    alerts.map((name) => name.toLowerCase()),
  );
});

test.describe("a Prometheus that scrapes three members, a second group and a gateway", () => {
  let cluster, address, gateway;
  const api = async (route, parameters) => {
    const response = await (await fetch(`http://${address}/api/v1/${route}?${new URLSearchParams(parameters)}`)).json();
    expect(response.error).toBeUndefined();
    return response.data;
  };
  const query = async (query) => (await api("query", { query })).result;

  test.describe.configure({ mode: "serial" });
  test.afterAll(() => cluster.stop());
  test.beforeAll(async () => {
    cluster = new Cluster();
    await cluster.start(["us-east", "eu-west", "ap-north"]);
    await cluster.addGroup("second", "eu-west");
    gateway = await cluster.gateway();
    await cluster.request("PUT", "/data");
    await cluster.native("PUT", "quotas/data", { bytes: 1e12, objects: 1e6 });
    mkdirSync(cluster.path("vault"));
    await cluster.native("POST", "storage", {
      add: { name: "near", url: pathToFileURL(cluster.path("vault")).href, region: "us-east" },
    });
    await cluster.native("POST", "storage", { placement: { bucket: "data", vaults: ["near"], force: true } });
    await cluster.run("scrub");
    await cluster.native("POST", "last-backup", { created_ms: Date.now() });
    mkdirSync(cluster.path("backups"));
    const schedule = { to: cluster.path("backups"), shared_directory: true, every_s: 86_400 };
    await cluster.native("PUT", "backup-schedule", { schedule });
    mkdirSync(cluster.path("disk"));
    await cluster.native("POST", "disks", { add: { path: cluster.path("disk") } });
    await cluster.native("POST", "targets", { add: { name: "hook", settings: { url: `http://${gateway.admin}/` } } });
    const targets = [...cluster.nodes, gateway].map(({ admin }) => admin);
    // The root's members again, without the metrics that earlier releases lack.
    const earlier = {
      job_name: "earlier",
      static_configs: [{ targets: targets.slice(0, 3) }],
      metric_relabel_configs: [{ source_labels: ["__name__"], regex: "entangle_group_.*", action: "drop" }],
    };
    const global = { scrape_interval: "1s", evaluation_interval: "1s" };
    const config = {
      global,
      rule_files: [path(RULES)],
      scrape_configs: [{ job_name: "entangle", static_configs: [{ targets }] }, earlier],
    };
    writeFileSync(cluster.path("prometheus.yml"), JSON.stringify(config));
    const probe = createServer().listen(0, "127.0.0.1");
    await once(probe, "listening");
    address = `127.0.0.1:${probe.address().port}`;
    await once(probe.close(), "close");
    const flags = [
      "--config.file=prometheus.yml",
      "--storage.tsdb.path=tsdb",
      `--web.listen-address=${address}`,
      "--log.level=error",
    ];
    cluster.adopt(spawn("prometheus", flags, { cwd: cluster.directory, stdio: "inherit" }));
    await expect(async () => expect(await query("up == 1")).toHaveLength(8)).toPass();
  });

  test("every query of the dashboard returns data", async () => {
    const { panels } = JSON.parse(read("deploy/grafana/entangle.json"));
    const queries = panels.flatMap(({ targets = [] }) => targets.map(({ expr }) => expr));
    expect(queries.length).toBeGreaterThan(0);
    await expect(async () => {
      for (const node of [...cluster.nodes, gateway]) {
        await cluster.put("data", "object", randomBytes(200_000), { node });
        await cluster.request("GET", "/data/object", { node });
      }
      const empty = [];
      for (const text of queries) {
        for (const job of text.includes("entangle_group_info") ? ["entangle", "earlier"] : ["entangle"]) {
          const series = await query(
            text.replaceAll("$job", job).replaceAll("$instance", ".*").replaceAll("$__rate_interval", "1m"),
          );
          if (!series.some(({ value }) => Number.isFinite(Number(value[1])))) empty.push(`${job}: ${text}`);
        }
      }
      expect(empty).toEqual([]);
    }).toPass({ timeout: 90_000 });
    console.log(`${queries.length} queries returned data`);
  });

  test("the rules name real metrics, are quiet, and notice a dead member", async () => {
    // A figure that is unknown, such as the time until a new cluster is full, is declared but has no sample.
    const scraped = [...(await api("label/__name__/values")), ...Object.keys(await api("metadata"))];
    expect(all(read(RULES), /\b(entangle_\w+)/g).filter((name) => !scraped.includes(name))).toEqual([]);
    const active = async (selector) => [
      ...new Set((await query(`ALERTS{${selector}}`)).map(({ metric }) => metric.alertname)),
    ];
    expect(await active('alertstate="firing"')).toEqual([]);
    cluster.nodes[2].process.kill("SIGKILL");
    const expected = ["EntangleProcessDown", "EntangleMemberUnreachable", "EntangleNoFailureTolerated"];
    await expect.poll(() => active("")).toEqual(expect.arrayContaining(expected));
    const { groups } = await api("rules");
    expect(groups[0].rules.filter(({ health }) => health !== "ok")).toEqual([]);
  });
});
