// The types of the web UI, which are not served. Most are parts of the HTTP API's responses; see docs/reference/http.md and docs/reference/metrics.md.

interface Member { name: string; addr: string; api_addr?: string; status: 'alive' | 'suspect' | 'failed' | 'left'; zone: string; roles: string[]; rtt_ms?: number; connection?: 'relay' | 'gateway'; via?: string[]; stopped?: boolean; last_seen?: string }
interface Link { peer: string; rtt_ms: number; sent_bytes: number; recv_bytes: number; queued: number }
interface Lag { count: number; p50_ms: number; p99_ms: number }
interface Origin extends Lag { name: string; heard?: string }
interface KeyspaceStatus {
  name: string; keys: number; bytes: number; ops_issued: number; ops_applied: number; links_behind: number; unequal: number; sessions_running: number
  neighbours: number; fuse_held: number; diverged: boolean; divergences?: { peer: string }[]; bootstrap: { running: boolean; done: number; total: number }; lag: Lag; origins: Origin[]
}
interface StrongStatus { name: string; role: string; leader?: string; revision: number; behind: number; age_seconds: number | null }
interface Health { seen_by?: string; survives_zone_loss: boolean; reasons: string[]; problems: { kind: string; servers?: string[]; problem: string; action: string }[]; groups?: GroupHealth[] }
interface GroupHealth { name: string; keyspaces?: string[]; failure_tolerance: number }
interface Problem { code: string; subject?: string; nodes?: string[]; cause: string; fix?: string; age_seconds?: number }
interface Diagnosis { memory_bytes?: number; disk_bytes?: number; disk_free_bytes?: number }
interface Status {
  name: string; version: string; cluster_id: string; cluster_name?: string; uptime_seconds: number; ready: boolean; not_ready: string[]; problems: Problem[]
  members: Record<string, number>; links: Link[]; keyspaces: KeyspaceStatus[]; strong: StrongStatus[]
  failure_tolerance?: number | null; safe_to_stop?: boolean; health?: Health; diagnosis?: Diagnosis; storage: { path: string; bytes: number; lag_seconds?: number }
}
interface KeyspaceInfo { name: string; mode: 'eventual' | 'strong'; members: string[]; keys: number; bytes: number; size_unknown?: boolean; conflicts?: number; voters?: string[]; leader?: string }
interface Group { leader: string; term: number; voters: { server: string; role: 'voter' | 'learner'; alive: boolean }[]; quota: number }
interface SignIn { secured: boolean; signed_in: boolean; client: string; read: string[]; write: string[]; admin: string[] }
interface Value { value?: string; version: string; origin: string; modified?: string }
interface Entry extends Value { key?: string; key_b64?: string; type?: string; expires?: string; ephemeral?: boolean; siblings?: Value[] }
interface HistoryEvent { type: string; version?: string; origin?: string; modified?: string; arrived?: string; lag_ms?: number; bytes?: number; value?: string; shown: boolean }
interface Burst { count: number; deletes?: boolean; first: string; last: string; summary: string; command: string; samples: { key: string; diff: string[] }[] }
interface Bursts { node: string; changes: number; more?: boolean; gap?: string; bursts: Burst[] }
interface Owner { host?: string; process?: string; client?: string; since?: string }
interface Holder extends Owner { session: string; token: number; mode: string; value?: string; value_b64?: string; delayed?: boolean }
interface Session extends Owner { id: string; ttl?: string; left?: string; keys?: string[] }
interface Lock { name: string; holders: Holder[]; waiting: Holder[] }
type Permission = 'read' | 'write' | 'admin'
type CheckStatus = 'passing' | 'warning' | 'critical'
interface ServiceSummary { name: string; tags: string[]; passing: number; warning: number; critical: number }
interface Check { id: string; name: string; type: string; status: CheckStatus; notes?: string; output?: string }
interface ServiceNode { name: string; address: string; zone?: string; checks: Check[] }
interface Instance {
  service: { name: string; id: string; address?: string; port?: number; tags?: string[]; meta?: Record<string, string> }
  node: ServiceNode; status: CheckStatus; checks: Check[]; held?: boolean
}

/** The last status that a member reported, when it arrived, and why the latest attempt to refresh it failed. */
interface StatusReport { status: Status | null; at: number; error: string }

/** The severity of a status, which selects its color. */
type Level = 'good' | 'busy' | 'warn' | 'bad' | 'idle'

/** A table column. Numbers are right-aligned; a wide column spans two grid cells when rows are shown as cards. */
interface Column<T> { title: string; class?: 'number' | 'wide'; cell: (row: T) => any }

/** Describes a list with filters. statusOf must return one of statuses, and the text filter searches what textOf returns. */
interface ListSpec<T> {
  noun: string; hint: string; columns: Column<T>[]; statuses: string[]
  statusOf: (row: T) => string; textOf: (row: T) => string; rowKey: (row: T) => string
  /** Distinguishes the list's URL parameters if it is the second list of a page. */
  prefix?: string
}

declare class uPlot {
  constructor(options: object, data: (number | null)[][], into: Element)
  setData(data: (number | null)[][]): void
  setSize(size: { width: number; height: number }): void
  destroy(): void
}

// files.js
type Push = {id: string, time_ms: number, node: string, files: number, state: string, hosts?: string[], lease_end_ms?: number, reason?: string}
type HostReport = {live?: string, verifying?: boolean, skipped?: string, failed?: boolean, reason?: string, warning?: string, node?: string, once?: boolean, modified?: number, unhealthy?: string, expired?: string}
type SyncHost = {name: string, online: boolean, report: HostReport}
type HostRow = {name: string, live?: string, state: string, detail?: string, rejected?: string, reason?: string}
type Directory = {address: string, pushes: Push[], hosts: HostRow[], error: string}

// instances.js
type InstancesAnswer = {index: number, instances: Instance[], nodes?: ServiceNode[]}

// keylist.js
type KeyChange = {type: string, entry: Entry}
/** A listed key. changedAt is when the watch last reported a change, or 0. */
type KeyRow = {id: string, text: string, bytes: Uint8Array, entry: Entry, changedAt: number}

// locks.js
type LockListing = {keyspace: string, locks: Lock[], moreLocks: boolean, sessions: Session[], totalSessions: number, error: string}
/** One holder of a lock. A lock that has only waiters is listed without one. */
type LockRow = {lock: Lock, holder?: Holder}

// node.js
type Replica = {name: string, role: string, local?: KeyspaceStatus, strong?: StrongStatus}

// overlay.js
type NetworkHost = {name: string, range: string, subnet: string, underlay: string, mtu: string, runtime: string, problems: string[], networks: {name: string, ready: boolean}[]}
type ContainerNetwork = {name: string, internal: boolean, removed: boolean, ready: number, hosts: number, containers: Instance[] | null}

// problems.js
/** One entry of the list, which stands for several problems if it has a count. */
type ProblemItem = {
  key: string, level: 'bad' | 'warn', cause: any, fix?: any, reporters: string[], ageMs?: number, count?: number
  parent?: ProblemItem, symptoms?: ProblemItem[]
  /** The fixes of the symptoms are omitted, because they assume that the node is down. */
  replacesFixes?: boolean
}

// tree.js
/** A visible line of the tree: a key, or a folder with the listed keys below it. */
type TreeLine = {depth: number, label: string} & ({row: KeyRow} | {folder: string, rows: KeyRow[]})
