// The cluster state that all views render. It is polled from the serving node, which also relays status requests to other members.
import { APIError, messageOf, relay, request } from './api.js'
import { compareNames } from './text.js'

const pollIntervalMs = 1000
/** The maximum number of observers: members that are polled for their own view of the cluster. */
const maxObservers = 16
/** Member lists grow with the cluster, so above this many members they are fetched proportionally less often. */
const membersPerSlowdown = 100
/** A report is stale once its refresh is overdue by this long. */
const maxReportAgeMs = 30_000
/** The maximum number of strong keyspaces whose Raft group is polled. */
const maxGroups = 50
/** How long lag samples are retained for the chart. */
const lagHistorySeconds = 600

/** Returns an object without a prototype, so that any name is a safe key, including "constructor". @returns {any} */
export const dictionary = () => Object.create(null)

export const cluster = {
  /** The caller's identity and permissions. @type {SignIn | null} */
  signIn: null,
  /** The status of the serving node. @type {Status | null} */
  status: null,
  /** The members that have not left, sorted by name. @type {Member[]} */
  members: [],
  /** @type {Map<string, Member>} */
  memberByName: new Map(),
  /** @type {KeyspaceInfo[]} */
  keyspaces: [],
  /** The Raft group of each strong keyspace. @type {Record<string, Group>} */
  groups: dictionary(),
  /** The last status of each member that was polled. It stays while the member is unreachable. @type {Record<string, StatusReport>} */
  reports: dictionary(),
  /** The last member list of each observer. @type {Record<string, Member[]>} */
  memberLists: dictionary(),
  /** Local and replicated writes per second on the serving node, by keyspace. @type {Record<string, number>} */
  rates: dictionary(),
  /** A time series of each observer's highest p99 lag. Times are Unix seconds. @type {{at: number, worst: Record<string, number>}[]} */
  lags: [],
  /** Why the last poll failed; empty if it succeeded. */
  error: '',
  /** Whether the caller has no permissions at all, and so must sign in. */
  needsSignIn: false,
  /** The time of the last successful poll. */
  updatedAt: 0,
}

/** @type {Set<() => void>} */
const listeners = new Set()

/** Calls f after each change of the cluster state. @param {() => void} f */
export const onChange = (f) => void listeners.add(f)

export const notify = () => listeners.forEach((f) => f())

/** Returns the key prefixes on which the caller has a permission. The empty prefix is the whole keyspace. @param {Permission} permission @param {string} keyspace */
export function grantedPrefixes(permission, keyspace) {
  return (cluster.signIn?.[permission] ?? []).flatMap((grant) => {
    const slash = grant.indexOf('/')
    const pattern = slash < 0 ? grant : grant.slice(0, slash)
    const matches = pattern.endsWith('*') ? keyspace.startsWith(pattern.slice(0, -1)) : keyspace === pattern
    return matches ? [slash < 0 ? '' : grant.slice(slash + 1)] : []
  })
}

/** Reports whether the caller has a permission on a key or, without a key, on the whole keyspace. @param {Permission} permission @param {string} keyspace */
export const hasPermission = (permission, keyspace, key = '') => grantedPrefixes(permission, keyspace).some((prefix) => key.startsWith(prefix))

/** Reports whether the caller has a permission on at least one key of a keyspace. @param {Permission} permission @param {string} keyspace */
export const hasAnyPermission = (permission, keyspace) => grantedPrefixes(permission, keyspace).length > 0

/**
 * Returns how many more voters of a strong keyspace can fail: a negative number if the quorum is lost, or null if unknown.
 * The health report also discounts lagging voters, but only admins receive it; for other callers, live voters are counted.
 * @param {string} keyspace
 */
export function failureTolerance(keyspace) {
  const health = cluster.status?.health?.groups?.find((g) => g.name === keyspace || g.keyspaces?.includes(keyspace))
  if (health) return health.failure_tolerance
  const voters = cluster.groups[keyspace]?.voters.filter((v) => v.role === 'voter')
  return voters?.length ? voters.filter((v) => v.alive).length - (Math.floor(voters.length / 2) + 1) : null
}

/** Reports whether the serving node is a server, or may be able to reach one. */
const reachesServer = () => cluster.members.some((m) => m.status !== 'failed' && m.roles.includes('server'))

/** Reports whether the serving node is known to reach no quorum of a strong keyspace. @param {string} keyspace */
export const quorumLost = (keyspace) => !reachesServer() || (failureTolerance(keyspace) ?? 0) < 0

/** Reports whether the serving node considers a member alive. @param {string} name */
export const isAlive = (name) => cluster.memberByName.get(name)?.status === 'alive'

/** Recent samples of each keyspace's write counter. @type {Record<string, {at: number, writes: number}[]>} */
const writeSamples = dictionary()

/** Updates the write rates, averaged over about ten seconds, and appends a lag sample. @param {Status} status @param {number} now */
function recordSamples(status, now) {
  cluster.rates = dictionary()
  const totals = [...status.keyspaces.map((k) => ({ name: k.name, writes: k.ops_issued + k.ops_applied })), ...status.strong.map((k) => ({ name: k.name, writes: k.revision }))]
  for (const { name, writes } of totals) {
    const samples = writeSamples[name] ??= []
    if (samples.length && writes < samples[samples.length - 1].writes) samples.length = 0 // the node has restarted
    samples.push({ at: now, writes })
    while (samples.length > 2 && now - samples[1].at > 10_000) samples.shift()
    const first = samples[0]
    cluster.rates[name] = now > first.at ? (writes - first.writes) * 1000 / (now - first.at) : 0
  }
  /** @type {Record<string, number>} */
  const worst = dictionary()
  for (const { name } of observers()) {
    const keyspaces = cluster.reports[name]?.status?.keyspaces
    if (keyspaces && !isStale(name)) worst[name] = Math.max(0, ...keyspaces.map((k) => k.lag.p99_ms))
  }
  cluster.lags.push({ at: now / 1000, worst })
  while (cluster.lags[0].at < now / 1000 - lagHistorySeconds) cluster.lags.shift()
}

/** Returns the factor by which member lists and observers are polled less often than in a small cluster. */
const slowdown = () => Math.max(1, Math.ceil(cluster.members.length / membersPerSlowdown))

/** Reports whether a member's figures may be out of date: the member is unreachable, or its last report could not be refreshed or is old. @param {string} name */
export function isStale(name) {
  const report = cluster.reports[name]
  if (!isAlive(name)) return true
  return !!report && (!!report.error || Date.now() - report.at > maxReportAgeMs + 2 * slowdown() * pollIntervalMs)
}

/** Reports whether the serving node has other members, and reaches none of them. */
export const isCutOff = () => cluster.members.length > 1 && cluster.members.every((m) => m.status !== 'alive' || m.name === cluster.status?.name)

/** Reports whether a member may vanish at any time, which is no problem. @param {Member} member */
export const isDisposable = (member) => member.roles.includes('meshkv:disposable')

/** Returns the silent members if they could be the larger side of a partition, and otherwise none. A member that announced its stop, or is disposable, is on neither side. */
export function silentMajority() {
  const members = cluster.members.every(isDisposable) ? cluster.members : cluster.members.filter((m) => !isDisposable(m))
  const silent = members.filter((m) => m.status !== 'alive' && !m.stopped)
  return silent.length >= members.filter((m) => m.status === 'alive').length ? silent : []
}

/** Returns the members that are polled for their own view: the serving node, then the first others by name. */
export function observers() {
  const self = cluster.status?.name
  return cluster.members.toSorted((a, b) => Number(b.name === self) - Number(a.name === self)).slice(0, maxObservers)
}

/** @type {Set<string>} */
const inFlight = new Set()

/** Runs f, unless an earlier call with the same key is still running. @param {string} key @param {() => Promise<void>} f */
async function singleFlight(key, f) {
  if (inFlight.has(key)) return
  inFlight.add(key)
  await f().finally(() => inFlight.delete(key))
  notify()
}

/** @param {string} keyspace */
async function fetchGroup(keyspace) {
  const group = await relay(`keyspaces/${encodeURIComponent(keyspace)}/strong`, reachesServer).catch(() => null)
  if (group) cluster.groups[keyspace] = group
  else delete cluster.groups[keyspace]
}

/** Fetches a document from another member through the serving node. @param {'status' | 'members'} route @param {string} name */
const fetchFrom = (route, name) => relay(`${route}?member=${encodeURIComponent(name)}`, () => isAlive(name))

/** Fetches another member's status. If that fails, the previous status stays. @param {string} name */
export async function refreshReport(name) {
  try {
    const status = await fetchFrom('status', name)
    cluster.reports[name] = { status, at: Date.now(), error: '' }
  } catch (err) {
    cluster.reports[name] = { ...cluster.reports[name] ?? { status: null, at: 0 }, error: messageOf(err) }
  }
}

/** Fetches an observer's status and member list. @param {string} name */
async function refreshObserver(name) {
  await refreshReport(name)
  if (cluster.reports[name].error) return
  try {
    cluster.memberLists[name] = (await fetchFrom('members', name)).members
  } catch (err) {
    if (cluster.reports[name]) cluster.reports[name].error = messageOf(err)
  }
}

let round = 0

/** Fetches the caller's permissions if they are unknown, and every 30 rounds because they can change. */
async function refreshPermissions() {
  if (!cluster.signIn || cluster.needsSignIn || round % 30 === 29) cluster.signIn = await request('sign-in')
  const { read, write, admin } = /** @type {SignIn} */ (cluster.signIn)
  cluster.needsSignIn = read.length + write.length + admin.length === 0
}

/** The serving node's last member list, and the member counts that its status had at the time. */
let listed = { members: /** @type {Member[]} */ ([]), counts: '' }

/** Returns the serving node's member list. It is fetched only if it is due, or if the member counts have changed. @param {Status} status @param {boolean} due */
async function listMembers(status, due) {
  const counts = JSON.stringify([status.name, status.members])
  if (due || counts !== listed.counts) listed = { members: (await request('members')).members, counts }
  return listed.members
}

/** Polls the serving node once. Every second round also refreshes the Raft groups and, less often in a large cluster, the other observers. */
export async function pollCluster() {
  try {
    await refreshPermissions()
    if (cluster.needsSignIn) return // further requests would only add denials to the audit log
    const [status, { keyspaces }] = await Promise.all([request('status'), request('keyspaces')])
    const members = await listMembers(status, round % slowdown() === 0)
    const now = Date.now()
    Object.assign(cluster, { status, keyspaces, error: '', updatedAt: now })
    cluster.members = members.filter((m) => m.status !== 'left').sort((a, b) => compareNames(a.name, b.name))
    cluster.memberByName = new Map(cluster.members.map((m) => [m.name, m]))
    const observed = observers()
    for (const name of Object.keys(cluster.reports)) if (!cluster.memberByName.has(name)) delete cluster.reports[name]
    for (const name of Object.keys(cluster.memberLists)) if (!observed.some((m) => m.name === name)) delete cluster.memberLists[name]
    cluster.reports[status.name] = { status, at: now, error: '' }
    cluster.memberLists[status.name] = members
    const others = observed.filter((m) => m.name !== status.name)
    recordSamples(status, now)
    // These requests are not awaited, so that a slow member does not delay the others.
    if (round % 2 === 0) {
      for (const k of cluster.keyspaces.filter((k) => k.mode === 'strong').slice(0, maxGroups)) singleFlight(`${k.name}/`, () => fetchGroup(k.name))
    }
    if (round++ % (2 * slowdown()) === 0) {
      for (const m of others) if (m.status === 'alive') singleFlight(m.name, () => refreshObserver(m.name))
    }
  } catch (err) {
    cluster.error = messageOf(err)
    if (err instanceof APIError && err.status === 401) cluster.signIn = null
  } finally {
    notify()
  }
}

/** Calls f about once a second for as long as the web UI is open, pausing while its tab is hidden. @param {() => Promise<void>} f */
export async function pollForever(f) {
  for (;;) {
    const start = Date.now()
    if (!document.hidden) await f()
    await new Promise((resolve) => setTimeout(resolve, Math.max(pollIntervalMs - (Date.now() - start), 200)))
  }
}
