// The JSON documents that the pages read, as far as they use them. docs/native.md describes the routes.

interface Rights {
  admin?: boolean;
  monitor?: boolean;
  allow: string[];
  policy?: string | null;
  policy_warnings?: string[];
}

interface Session {
  principal: string;
  person: { name: string; roles: string[] } | null;
  admin: boolean;
  monitor: boolean;
  rights: Rights;
  s3_endpoint: string | null;
  s3_port: number;
  s3_tls: boolean;
}

interface RepairReport {
  checked_ms: number;
  bodies: number;
  bytes: number;
  under_replicated: number;
  unavailable: number;
  lost: number;
  moving: number;
  repaired: number;
  damaged: number;
  member_bytes: Record<string, number>;
  shard_bytes?: number;
  running_percent: number | null;
}

interface RepairQueue {
  repair_bytes: number;
  move_bytes: number;
  repair_seconds: number | null;
  queue_seconds: number | null;
}

interface Scrub extends RepairReport {
  began_ms: number;
  scope: [bucket: string, prefix: string] | null;
  resumed?: { began_ms: number; percent: number } | null;
  done: boolean;
  error: string | null;
  problems: string[];
  objects: { bucket: string; key: string; condition: string }[];
  metadata?: { members: number; bytes: number; damaged: number; repaired: number } | null;
}

interface Vault {
  name: string;
  url: string;
  endpoint: string | null;
  region: string;
  state: string;
  trouble: string | null;
  unrecognised?: boolean;
  stored_bytes: number | null;
  monthly?: { requests: number; egress_bytes: number } | null;
}

interface Jobs {
  replica: number;
  on_duty: number | null;
  drain_total_bytes: Record<string, number>;
  jobs: {
    name: string;
    state: string;
    faulty: boolean;
    reason: string | null;
    running_seconds: number | null;
    percent: number | null;
    progress: number;
    last_success_ms: number | null;
    last_error: string | null;
    last_error_ms: number | null;
    failures: number;
  }[];
}

interface Disk {
  path: string;
  state: string;
  trouble: string | null;
  draining: boolean;
  drained: boolean;
  drain_trouble: string | null;
  shares_file_system_with: string | null;
  total_bytes: number;
  free_bytes: number;
  stored_bytes: number | null;
  errors: number;
}

interface HealthVerdict {
  state: "healthy" | "unknown" | "degraded" | "unavailable";
  tolerates: { members: number; regions: number; disks: number | null; vaults: number | null } | null;
}

interface GroupVerdict extends HealthVerdict {
  id: number;
  name: string;
  problems: string[];
}

interface RegionLoss {
  region: string;
  serves: boolean | null;
  keeps_writes: boolean | null;
  keeps_older_writes: boolean | null;
  reasons: string[];
}

interface WriteLatency {
  region: string;
  small_us: number | null;
  large_us: number | null;
  small_fails: boolean;
  large_fails: boolean;
}

interface Plan {
  layout: { members: unknown[] };
  stored_as: string;
  writes: WriteLatency[];
  usable_bytes: number | null;
  first_full: string | null;
  losses: (RegionLoss & { writes: WriteLatency[] })[];
  missing_round_trips: [string, string][];
  notes: string[];
}

interface Health {
  reachable: number;
  unreachable: number[];
  failures_tolerated: number;
  cluster?: HealthVerdict & { groups: GroupVerdict[]; last_backup_ms: number | null };
  repair: RepairReport | null;
  scrubbed_ms: number | null;
  scrub?: { period_seconds: number; needed_seconds: number | null; overdue_seconds: number; behind: boolean };
  disks?: Disk[];
  vaults: Vault[];
  garbage_bytes?: number;
  archive?: { entries: number; bytes: number; local_entries: number; retention_seconds: number | null } | null;
  restore?: { repository: string; bytes: number | null; pending_bytes: number | null; waits_for: string | null } | null;
}

interface MeshLink {
  replica: number;
  connected: boolean;
  via: number | null;
  round_trip_us: number | null;
  direct: { round_trip_us: number; loss: number } | null;
  transport?: string;
  udp_fault?: string;
  key_exchange: string | null;
  qkd: string;
}

interface MeshNode {
  replica: number;
  name: string;
  region: string;
  links: MeshLink[] | null;
}

interface Target {
  name: string;
  arn: string;
  address: string;
  buckets: string[];
  delivered: number;
  lag_ms: number;
  lag_known?: boolean;
  trouble: string | null;
}

interface Replication {
  targets: { name: string; address: string; buckets: string[] }[];
  copies: BucketCopy[];
}

interface BucketCopy {
  bucket: string;
  target: string;
  destination: string;
  lag_ms: number;
  lag_known: boolean;
  trouble: string | null;
  compared: number | null;
  objects: number;
  bytes: number;
  refused: number;
  held: number;
  problems: { key: string; reason: string; held: boolean }[];
}

interface GroupSpace {
  group: number;
  name: string;
  capacity_bytes: number;
  available_bytes: number;
  full_in_seconds: number | null;
  first_full: string | null;
  full_members: number[];
  rebuild_shortfall_bytes: number | null;
}

interface Status {
  version: string;
  quarantined?: boolean;
  takeover?: { source: string; backup: string | null; survivor: number | null; at_ms: number; last_entry_ms: number };
  slow_members?: number[];
  lagging_members?: number[];
  arbiters?: number[];
  region_losses?: RegionLoss[];
  repair_queue?: RepairQueue;
  group_space?: GroupSpace[];
  ready: boolean;
  reason: string | null;
  group: number;
  epoch: number;
  members: number[];
  faults: number;
  replica: number;
  region: string;
  ledger: { origin: string; size: number; root: string; cut_ms: number; witnessed_size: number };
  space: { disk_free: number; disk_reserve: number };
  clock: { wrong: boolean };
  witnesses: {
    name: string;
    url: string;
    size: number;
    cosigned_ms: number;
    trouble: string | null;
    contradicted: boolean;
  }[];
  health: Health;
  targets?: Target[];
  groups?: {
    name: string;
    known: GroupName[];
    root_contact_age_ms: number | null;
    outboxes: { group: GroupName; pending_changes: number; lag_ms: number; orphans: number }[];
  };
  mesh?: {
    certificate_days_left: number;
    topology: { nodes: MeshNode[] };
    gateways?: { address: string; token: string }[];
  };
}

interface Latency {
  p50_us: number;
  p99_us: number;
}

interface Activity {
  replica: number;
  version: string;
  started_ms: number;
  reason: string | null;
  disk_free: number;
  disk_reserve: number;
  disk_states?: Record<string, string>;
  clock_offset_ms?: number | null;
  traffic: {
    reads: number[];
    writes: number[];
    errors: number[];
    read_latency: Latency | null;
    write_latency: Latency | null;
  };
}

interface Interval {
  end_ms: number;
  duration_ms: number;
  reads: number;
  writes: number;
  errors: number;
  disk_free: number;
  read_p50_us: number | null;
  read_p99_us: number | null;
  write_p50_us: number | null;
  write_p99_us: number | null;
}

interface Members {
  epoch: number;
  faults: number;
  logic: number;
  logic_max: number;
  cluster_version?: number;
  maintenance: number | null;
  nodes: { replica: number; name: string; region: string; mesh: string; member: boolean; departed: boolean }[];
}

interface Usage {
  name: string;
  objects: number | null;
  bytes: number | null;
  retained_bytes?: number | null;
  quota: { bytes: number | null; objects: number | null };
  public?: { list: boolean; read: boolean; write: boolean };
  inline_limit?: number | null;
  ignores_leading_slash?: boolean;
  location?: string;
  shards?: { group: GroupName }[];
}

interface GroupName {
  id: number;
  name: string;
}

interface GroupNames {
  groups: GroupName[];
  waiting: GroupName[];
  locations: string[];
  default_location: string | null;
}

interface Moves {
  moves: Move[];
  groups: GroupLoad[];
  copies?: { group: GroupName; bucket: string }[];
  moved_since_backup?: string[];
}

interface Move {
  bucket: string;
  state: string;
  from: GroupName[];
  to: GroupName[];
  share_left: number;
  copied_objects: number | null;
  copied_bytes: number | null;
  trouble: string | null;
}

interface GroupLoad {
  group: GroupName;
  draining: boolean;
  objects: number | null;
  bytes: number | null;
  writes_per_s: number | null;
  missing: string[];
}

interface Group extends GroupName {
  regions: string[];
  state: string;
  members: { replica: number }[];
  size: number | null;
  buckets: number | null;
  pending_changes: number | null;
  lag_ms: number | null;
  orphans: string[];
  health: { ready: boolean; reachable: number } | null;
  trouble: string | null;
}

interface BucketLocation {
  name: string;
  groups: GroupName[];
  regions: string[];
  shards: number;
  strict: boolean;
  default: boolean;
  buckets: number;
}

type HistoryPoint = { snapshot: string } | { time_ms: number };

interface Snapshot {
  name: string;
  alias: string;
  time_ms: number;
  origin: string;
  retain_until_ms: number | null;
  seal: { proof: { objects: number; root: string } | null } | null;
}

interface BucketHistory {
  bucket: string;
  snapshots: Snapshot[];
  window: { keep_s: number; oldest_ms: number } | null;
  former_window?: { keep_s: number; until_ms: number };
  schedule: { every_s: number; keep: number } | null;
  base: { source: string; snapshot: string; settling: boolean } | null;
  forks: { bucket: string; snapshot: string }[] | null;
  retained_bytes: number | null;
}

interface HistoryChanged {
  snapshot: string | null;
  disabled_rules: string[];
  restored_settings: string[];
  newer_settings: string[];
}

interface BackupSchedule {
  to: string;
  store_endpoint: string | null;
  group_repositories: Record<string, string>;
  every_s: number;
  keep: number | null;
  drill: { every_s: number; on: string } | null;
}

interface BackupRun {
  task: string;
  member: string | null;
  began_ms: number;
  ended_ms: number | null;
  backup: string | null;
  error: string | null;
  warning: string | null;
}

interface BackupTask {
  last: BackupRun | null;
  last_success: BackupRun | null;
  running: BackupRun | null;
  next_ms: number | null;
  failures: number;
  overdue: boolean;
}

interface Backups {
  schedule: BackupSchedule | null;
  has_credentials: boolean;
  suspended: string | null;
  backup: BackupTask;
  verification: BackupTask;
  drill: BackupTask;
  history: BackupRun[];
  kit: { written_ms: number; current: boolean; inputs: Record<string, string> } | null;
  problems: string[];
}

interface Placement {
  vaults: string[];
  data: number;
  parity: number;
}

interface StorageDocument {
  default: Placement;
  buckets: Record<string, Placement>;
  default_min_copies?: number;
  min_copies?: Record<string, number>;
  default_inline_limit?: number;
  warnings?: string[];
  health: Health;
  gaps?: { first: number; last: number }[];
  former_retention?: { seconds: number | null; until_ms: number };
}

interface AccessKey {
  access_key: string;
  description: string;
  created_ms: number;
  kind: string;
  expires_ms: number | null;
  disabled: boolean;
  last_used_ms: number | null;
  allow: string[];
  has_policy: boolean;
  rights?: Rights;
  secret_key?: string;
}

interface Role {
  name: string;
  description: string;
  kind: string;
  max_session_s: number;
  rights?: Rights;
  trusted_keys?: string[];
  web_identity?: {
    issuer: string;
    audience: string;
    subjects: string[];
    claims?: Record<string, string[]>;
    ca: string | null;
  } | null;
}

interface Choice {
  leases: number[];
  home: number | null;
}

interface Alternative extends Choice {
  read_ms: number;
  write_ms: number;
  mean_ms: number;
}

interface KeyRange {
  prefix: string;
  scope: string;
  reads: number;
  writes: number;
  choice: Alternative;
}

interface Explanation extends KeyRange {
  members: { replica: number; reads: number; writes: number }[];
  runner_up: Alternative | null;
  without: Alternative;
  learning?: Learning | null;
  avoided?: Avoided[];
  burst_readers?: number[];
}

interface Avoided {
  replica: number;
  reason: string;
  delay_ms: number | null;
}

interface Learning {
  forecast: { replica: number; reads: number; writes: number }[];
  weights: { name: string; reads: number; writes: number }[];
  period_s: number | null;
  follows_forecast?: boolean;
  is_barred: boolean;
  last_change: { predicted_saving_ms: number; measured_saving_ms: number | null } | null;
}

interface Decision extends Choice {
  order: string;
  time_ms: number;
  bucket: string;
  prefix: string | null;
  reason: string;
  before_ms: number;
  after_ms: number;
  model: string | null;
}

interface AutopilotStatus {
  mode: string;
  pilot: number | null;
  piloting: {
    fallback: string | null;
    off_ms: number;
    optimizer_ms: number;
    learned_ms: number;
    measured_ms?: number | null;
  } | null;
}

interface Autopilot {
  local: AutopilotStatus;
  pilot: AutopilotStatus | null;
  avoided?: Avoided[] | null;
  ranges: KeyRange[];
  names: Record<string, string>;
}

interface Zone {
  zone: string;
  leases: string | string[];
  home: string | null;
}

interface Change {
  kind: string;
  key: string;
  time_ms: number;
  length?: number;
  principal?: string;
}

interface LogEntry {
  index: number;
  time_ms: number;
  action?: string;
  kind: string;
  outcome: string;
  principal: string;
  bucket: string;
  key: string;
}

interface Proven {
  verified: true;
  sentence: string;
  level: "committed" | "included" | "witnessed";
  index: number | null;
  signers: number;
  kind: string;
  applied: boolean;
  order: string;
  time_ms: number;
  name: [string, string] | null;
  principal: string | null;
  length: number | null;
  predecessor: string | null;
}

type Verdict = Proven | { verified: false; reason: string; group?: number };

/** An object, a version or a delete marker in a listing. */
interface Listed {
  key: string;
  size: number;
  modified_ms: number;
  version?: string;
  latest?: boolean;
  marker?: boolean;
}

/** What a page gets. The signal aborts when the user leaves it. */
interface View {
  session: Session;
  path: string[];
  query: URLSearchParams;
  signal: AbortSignal;
}

type Child = Node | string | number | false | null | undefined | Child[];
type Tone = "good" | "warn" | "bad" | "info" | "plain";

declare var trustedTypes:
  | { createPolicy(name: string, rules: { createHTML(text: string): string }): { createHTML(text: string): string } }
  | undefined;
