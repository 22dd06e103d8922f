// The cluster's backups: their schedule, verifications, drills, the state of the recovery kit, and replication.

import { get, native } from "../api.js";
import { status } from "../cluster.js";
import { confirm } from "../dialogs.js";
import { h, patch } from "../dom.js";
import { ago, capitalized, counted, date, duration, moment } from "../format.js";
import { withLinks, withRunbook } from "../manual.js";
import { href } from "../router.js";
import { badge, button, card, copyable, facts, heading, live, name, notice, table, toast } from "../ui.js";
import { backupKeyNotice } from "./access.js";
import { liveCopies } from "./replication.js";

const ROUTE = "backup-schedule";
const WRITE_KIT = "entangle kit write entangle-kit.txt";
/** What each task is called, and what running it costs. */
const TASKS = {
  backup: {
    title: "Backup",
    action: "Back up now",
    effect: "It uploads what has changed, verifies that, and deletes the backups that are no longer kept.",
  },
  verification: {
    title: "Verification",
    action: "Verify now",
    effect: "It takes a backup, and then reads all kept backups. Reading the repository can cost egress fees.",
  },
  drill: {
    title: "Drill",
    action: "Drill now",
    effect: "It restores the newest backup into a temporary directory, which needs space and can cost egress fees.",
  },
};

/** @param {View} view */
export function backupsPage({ session, signal }) {
  // The history is long, so it follows the copies. They load by themselves, because they wait for every group.
  const runs = h("div", "stack");
  const draw = async () => {
    /** @type {[Backups, Status]} */
    const [backups, now] = await Promise.all([get(ROUTE, signal), status()]);
    const { schedule, suspended, problems, history } = backups;
    patch(runs, history.length > 0 && historyCard(history));
    return [
      problems.map((problem) =>
        notice("bad", "", withRunbook(capitalized(problem), "docs/troubleshooting.md#entanglescheduledbackupfailing")),
      ),
      suspended && notice("warn", "The schedule does not run", withLinks(capitalized(suspended))),
      !schedule && unscheduled(now),
      tasksCard(backups, session),
      schedule && h("div", "columns", scheduleCard(schedule, backups.has_credentials), kitCard(backups.kit)),
    ];
  };
  const restore = h("a", { class: "button", href: href("runbooks/lost-cluster") }, "How to restore");
  return [
    heading("Backups", "", restore),
    backupKeyNotice(signal),
    live(signal, 2000, draw),
    liveCopies(session, signal),
    runs,
  ];
}

/** @param {Status} now */
function unscheduled({ health }) {
  const last_ms = health.cluster?.last_backup_ms;
  return notice(
    last_ms ? "info" : "warn",
    "The cluster does not back itself up",
    last_ms ? `The last backup that it has recorded was taken ${ago(last_ms)}. ` : "It has recorded no backup. ",
    ["Add a ", h("code", "", "[backup]"), " section to the cluster file and run ", h("code", "", "entangle up")],
    [", or run ", h("code", "", "entangle backup schedule set"), "."],
  );
}

/**
 * @param {Backups} backups
 * @param {Session} session
 */
function tasksCard(backups, session) {
  const { schedule, suspended } = backups;
  const row = (/** @type {keyof typeof TASKS} */ task) => {
    const { title, action, effect } = TASKS[task];
    const { last, last_success: success, running, next_ms } = backups[task];
    const start = () =>
      confirm({ title: `${action}?`, action: "Start" }, effect, async () => {
        await native("POST", `${ROUTE}/run`, { task });
        toast("good", `The ${task} will start in a moment.`);
      });
    const canRun = session.admin && schedule && !suspended && !running && (task !== "drill" || schedule.drill);
    const remark = last?.error ?? last?.warning;
    return [
      [h("strong", "", title), remark && h("div", "muted small", name(capitalized(remark)))],
      h("div", "inline", stateOf(backups[task]), running && badge("info", `Running at ${running.member}`)),
      success?.ended_ms ? h("span", { title: moment(success.ended_ms) }, ago(success.ended_ms)) : "Never",
      suspended || next_ms == null ? "Not scheduled" : next_ms > Date.now() ? date(next_ms) : "Now",
      canRun && button(action, start, { style: "quiet" }),
    ];
  };
  return card(
    { title: "Tasks", note: "A verification reads all kept backups. A drill restores the newest as a test" },
    table(
      [["Task", "wide"], ["State", "key"], ["Last success"], ["Next"], ["Actions", "tools"]],
      [row("backup"), row("verification"), row("drill")],
    ),
  );
}

/** @param {BackupTask} task */
function stateOf({ last, failures, overdue }) {
  if (last?.error) return badge("bad", failures > 1 ? `Failed ${failures} times` : "Failed");
  if (overdue) return badge("bad", "Overdue");
  return last ? resultOf(last) : badge("plain", "Not run yet");
}

/** @param {BackupRun} run */
function resultOf({ ended_ms, error, warning }) {
  if (error) return badge("bad", "Failed");
  if (ended_ms == null) return badge("info", "Running");
  return warning ? badge("warn", "Succeeded with a warning") : badge("good", "Succeeded");
}

/**
 * @param {BackupSchedule} schedule
 * @param {boolean} hasCredentials
 */
function scheduleCard({ to, store_endpoint, group_repositories, every_s, keep, drill }, hasCredentials) {
  const groups = Object.entries(group_repositories).map(([group, url]) => h("div", "", name(`${group}: ${url}`)));
  return card(
    { title: "Schedule", note: "Change it in the cluster file, or with “entangle backup schedule set”" },
    facts([
      ["Repository", [name(to), store_endpoint && h("div", "muted small", "At ", name(store_endpoint))]],
      groups.length > 0 && ["Other groups", groups],
      !to.startsWith("/") && ["Credentials", hasCredentials ? "Kept by the cluster" : "Those of each member"],
      ["Backups", `Every ${period(every_s)}; ${keep ? `the last ${counted(keep, "backup")}` : "all"} kept`],
      ["Drills", drill ? [`Every ${period(drill.every_s)}, on `, name(drill.on)] : "None scheduled"],
    ]),
  );
}

/**
 * A period in the largest unit that divides it, because a rounded one would misstate the schedule.
 * @param {number} seconds
 */
function period(seconds) {
  const units = Object.entries({ day: 86_400, hour: 3600, minute: 60 });
  const [unit, length] = units.find(([, length]) => seconds % length === 0) ?? ["second", 1];
  return seconds === length ? unit : counted(seconds / length, unit);
}

/** @param {Backups["kit"]} kit */
function kitCard(kit) {
  let [state, meaning] = [
    badge("bad", "Not written"),
    "Without one, the loss of all members also loses the backup key.",
  ];
  if (kit?.current) {
    state = badge("good", "Current");
    meaning = "It matches the schedule. “entangle status” on a member also compares it with the cluster file.";
  } else if (kit) {
    state = badge("bad", "Out of date");
    meaning = "The repository, its credentials or the backup key have changed.";
  }
  const remedy = [
    h("p", "", "Run this on a member, and keep the file away from the cluster:"),
    copyable("the command", WRITE_KIT),
  ];
  return card(
    { title: "Recovery kit", note: "The file that a restore needs after the loss of every machine" },
    facts([
      ["State", [state, h("div", "muted small", meaning)]],
      !!kit && ["Written", date(kit.written_ms)],
      !!kit?.inputs.id && ["ID", h("code", "", kit.inputs.id)],
      !kit?.current && ["Write one", h("div", "stack tight", remedy)],
    ]),
  );
}

/** @param {BackupRun[]} history */
function historyCard(history) {
  const row = (/** @type {BackupRun} */ run) => {
    const { task, member, began_ms, ended_ms, backup, error, warning } = run;
    const notes = [backup, error, warning].map((note) => note && h("div", "muted small", name(note)));
    return [
      [h("strong", "", capitalized(task)), notes],
      resultOf(run),
      moment(began_ms),
      ended_ms == null ? "–" : duration((ended_ms - began_ms) / 1000),
      member ? name(member) : "By hand",
    ];
  };
  return card(
    { title: "Recent runs", note: "“entangle backup list” shows the backups that the repository holds" },
    table([["Run", "wide"], ["Result", "key"], ["Started"], ["Took", "number"], ["Member"]], history.map(row)),
  );
}
