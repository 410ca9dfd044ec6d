// The problem list: unreachable nodes, unhealthy Raft groups, services without a passing instance and the observers' warnings.
import { path } from './api.js'
import { catalog, mayReadServices, showsServices } from './catalog.js'
import { cluster, isAlive, isDisposable, isStale, notify, observers, silentMajority } from './cluster.js'
import { Message, NodeLink, Section, Stale, Text } from './common.js'
import { html } from './html.js'
import { count, duration, plural } from './text.js'

/** How many services of each kind get an entry of their own. */
const maxServices = 5

/** Joins names for a sentence, abbreviating a long list. @param {string[]} names */
const joinNames = (names) => names.length > 5 ? `${names.slice(0, 5).join(', ')} and ${names.length - 5} more` : names.join(names.length === 2 ? ' and ' : ', ')

/** How long a write may wait for the disk before the node counts as stalled, as in 'meshkv doctor'. */
const maxStorageLagSeconds = 5

/** @param {string} name */
const isStalled = (name) => !isStale(name) && (cluster.reports[name]?.status?.storage.lag_seconds ?? 0) > maxStorageLagSeconds

/** Returns the nodes whose failure would explain a node's warning. @param {Problem} p */
function suspectsOf({ code, subject = '' }) {
  if (code === 'majority' || code === 'member') return subject.split(' ').filter(Boolean)
  return code === 'seed' ? cluster.members.filter((m) => m.addr === subject || subject.startsWith(`${m.name}:`)).map((m) => m.name) : []
}

/**
 * Returns the problems of nodes and Raft groups. Identical reports from several nodes are merged, and
 * the symptoms of a wrong clock, an unreachable node or a stalled disk are listed under that cause.
 * internal/cli/doctor/causes.go has these rules and more. @returns {ProblemItem[]}
 */
function clusterProblems() {
  /** @type {Map<string, ProblemItem>} */
  const byText = new Map()
  /** The item that explains why a node does not work, by node name. Earlier entries are more specific. @type {Map<string, ProblemItem>} */
  const causes = new Map()
  /** @param {'bad' | 'warn'} level @param {string[]} reporters @param {string} cause @param {string} [fix] @param {number} [ageMs] */
  const add = (level, reporters, cause, fix = '', ageMs = 0) => {
    const key = cause + fix
    const item = byText.get(key) ?? { key, level, cause: html`<${Message} value=${cause} />`, fix: fix && html`<${Message} value=${fix} />`, reporters: [], ageMs }
    item.reporters = [...new Set([...item.reporters, ...reporters])]
    byText.set(key, item)
    return item
  }
  /** Records that item explains the failure of the named nodes. @param {string[]} names @param {ProblemItem} item */
  const blame = (names, item) => names.forEach((name) => causes.has(name) || causes.set(name, item))
  /** Moves item under the cause of the suspects' failure, if each of them has one. @param {string[]} suspects @param {ProblemItem} item */
  const explain = (suspects, item) => {
    if (!suspects.length || !suspects.every((name) => causes.has(name))) return
    item.parent = [...causes].find(([name]) => suspects.includes(name))?.[1]
  }
  const self = [cluster.status?.name ?? '']
  const observed = observers().map((m) => m.name)
  const failed = new Set(cluster.members.filter((m) => m.status === 'failed' && !isDisposable(m)).map((m) => m.name))
  const reporting = observed.filter((name) => !failed.has(name))
  const problemsOf = (/** @type {string} */ name) => cluster.reports[name]?.status?.problems ?? []
  const addWarning = (/** @type {string} */ name, /** @type {Problem} */ p) => add('warn', [name], p.cause, p.fix, (p.age_seconds ?? 0) * 1000)
  const isRefusal = (/** @type {Problem} */ p) => p.code === 'clock' && p.nodes
  for (const name of reporting) {
    for (const p of problemsOf(name).filter(isRefusal)) {
      const peers = p.nodes?.filter((peer) => peer !== name) ?? []
      const item = peers.map((peer) => causes.get(peer)).find(Boolean) ?? addWarning(name, p) // each reporter measures another difference
      item.reporters = [...new Set([...item.reporters, name])]
      item.replacesFixes = true
      blame(peers, item)
    }
  }
  const refused = new Set(causes.keys())
  const silent = silentMajority()
  if (silent.length) {
    const reached = cluster.members.filter((m) => m.status === 'alive').length - 1
    add('bad', self, `${self[0]} reaches ${reached} of ${plural(cluster.members.length - 1, 'other member')}, so it may be the one that is cut off`,
      `Check from another host before you remove or recover anything: open the web UI of ${silent[0].name}, or run 'meshkv doctor' there.`)
  }
  if (failed.size) {
    const ages = cluster.members.filter((m) => failed.has(m.name)).map((m) => m.last_seen ? Date.now() - Date.parse(m.last_seen) : 0)
    const caution = silent.length || (cluster.status?.failure_tolerance ?? 0) < 0 ? 'First check from the other side, because the cluster may be running there. ' : ''
    const reporters = observed.filter((name) => !isStale(name) && cluster.memberLists[name]?.some((m) => m.status === 'failed' && failed.has(m.name)))
    const item = add('bad', reporters, `${joinNames([...failed])} ${failed.size > 1 ? 'are' : 'is'} unreachable from ${self[0]}`,
      `${caution}Check the machine, its agent and the network. If a node is permanently gone, remove it with 'meshkv force-leave NODE'.`, Math.min(...ages))
    explain([...failed], item)
    blame([...failed], item)
  }
  for (const name of reporting) {
    const error = isAlive(name) ? cluster.reports[name]?.error : 'it is not responding'
    if (error && !refused.has(name)) blame([name], add('warn', self, `Cannot get the status of ${name}: ${error}`))
    const full = problemsOf(name).find((p) => p.code === 'disk_full')
    if (!full && !isStalled(name)) continue
    const item = full ? add('warn', [name], full.cause.replaceAll('this node', name), full.fix, (full.age_seconds ?? 0) * 1000)
      : add('warn', [name], `the disk of ${name} is too slow`, 'check which other processes write to that disk, or use a faster one')
    item.replacesFixes = true
    blame([name], item)
  }
  const health = cluster.status?.health
  const surveyor = health?.seen_by ?? self[0]
  for (const p of health?.problems ?? []) {
    const item = add(p.kind === 'majority' ? 'bad' : 'warn', [surveyor], p.problem, p.action)
    if (['majority', 'voter', 'health_unknown'].includes(p.kind)) explain(p.servers ?? [], item)
  }
  const repeatsHealth = (/** @type {Problem} */ { cause }) => health?.problems.some((p) => p.problem === cause || p.problem === cause.replaceAll('this node', surveyor))
  for (const name of reporting) {
    const status = cluster.reports[name]?.status
    for (const reason of status?.not_ready ?? []) add('bad', [name], `Not ready: ${reason}`)
    for (const p of problemsOf(name).filter((p) => !repeatsHealth(p) && !isRefusal(p) && p.code !== 'disk_full')) {
      const peers = p.code === 'diverged' && status?.keyspaces.find((k) => k.name === p.subject)?.divergences?.map((d) => d.peer) || []
      const stalled = peers.length && isStalled(name) ? [name] : peers.every(isStalled) ? peers : []
      for (const node of stalled) explain([node], add('warn', [name], `${node} is out of sync with its peers until its disk stores writes again`))
      if (!stalled.length) explain(p.code === 'raft_stalled' ? [name] : suspectsOf(p), addWarning(name, p))
    }
  }
  if (!health && (cluster.status?.failure_tolerance ?? 0) < 0) {
    add('bad', self, `${self[0]} reaches no quorum of a strong keyspace`, 'Sign in with admin permission to see the details.')
  }
  if (catalog.error && !cluster.error) add('warn', self, `Cannot check the services: ${catalog.error}`)
  return nest([...byText.values()])
}

/** Returns the items without a parent, each with its symptoms. A cause is as severe as its worst symptom. @param {ProblemItem[]} items */
function nest(items) {
  for (const item of items) {
    const root = item.parent?.parent ?? item.parent
    if (!root) continue
    root.symptoms = [...root.symptoms ?? [], root.replacesFixes ? { ...item, fix: '' } : item]
    if (item.level === 'bad') root.level = 'bad'
  }
  return items.filter((item) => !item.parent)
}

/** @param {string} name */
const serviceLink = (name) => html`Service <a href="#/services/${path(name)}"><${Text} value=${name} /></a>`

/** @param {string[]} names */
function dismissButton(names) {
  const dismiss = () => {
    for (const name of names) catalog.vanished.delete(name)
    notify()
  }
  return html`<button class="plain" onClick=${dismiss}>Dismiss</button>`
}

/** Returns the services that have no passing instance, or whose last instance was deregistered while the page was open. @returns {ProblemItem[]} */
function serviceProblems() {
  const reporters = [cluster.status?.name ?? '']
  const down = (catalog.services ?? []).filter((s) => !s.passing).sort((a, b) => Math.sign(a.warning) - Math.sign(b.warning))
  /** @type {ProblemItem[]} */
  const items = down.slice(0, maxServices).map((s) => ({
    key: `service/${s.name}`, level: s.warning ? 'warn' : 'bad', reporters, cause: html`${serviceLink(s.name)} has no passing instance`,
    fix: s.warning ? `Instances: ${count(s.warning)} warning, ${count(s.critical)} critical. DNS still returns those with a warning.` : `${plural(s.critical, 'instance')} critical. DNS returns no address for this service.`,
  }))
  if (down.length > maxServices) {
    const more = down.length - maxServices
    items.push({ key: 'services', level: down[maxServices].warning ? 'warn' : 'bad', reporters, count: more, cause: html`<a href="#/services">${plural(more, 'more service')}</a> without a passing instance` })
  }
  const vanished = [...catalog.vanished].reverse()
  for (const [name, since] of vanished.slice(0, maxServices)) {
    const fix = html`Its last instance was deregistered, or its process exited, ${duration(Math.max(Date.now() - since, 1000))} ago. ${dismissButton([name])}`
    items.push({ key: `service/${name}`, level: 'warn', reporters, cause: html`${serviceLink(name)} has no instances left`, fix })
  }
  const rest = vanished.slice(maxServices).map(([name]) => name)
  if (rest.length) items.push({ key: 'vanished', level: 'warn', reporters, count: rest.length, cause: `${plural(rest.length, 'more service')} with no instances left`, fix: dismissButton(rest) })
  return items
}

/** Returns all problems, errors first, and their number. */
export function problems() {
  const items = [...clusterProblems(), ...serviceProblems()].sort((a, b) => Number(b.level === 'bad') - Number(a.level === 'bad'))
  return { items, total: items.reduce((sum, p) => sum + (p.count ?? 1), 0) }
}

/** Describes a cluster without known problems, including what was not checked. */
function allClear() {
  const total = cluster.members.length
  const alive = cluster.members.filter((m) => m.status === 'alive').length
  const checked = observers().filter((m) => cluster.reports[m.name]?.status).length
  const services = catalog.services?.length
  return [
    `${count(alive)} of ${plural(total, 'node')} alive.`,
    !mayReadServices() ? 'Services are checked only with read permission on them.'
      : !showsServices() ? 'No service is registered, or this node does not replicate the service catalog.'
      : services ? `${count(services)} of ${plural(services, 'service')} with a passing instance.` : '',
    !cluster.status?.diagnosis ? 'Warnings are visible only with admin permission.'
      : checked < total ? `No warnings on the ${plural(checked, 'node')} checked; 'meshkv doctor' checks all of them.` : 'No warnings.',
  ].filter(Boolean).join(' ')
}

/** @param {{names: string[], ageMs?: number}} props */
const Reporters = ({ names, ageMs = 0 }) => names.length > 0 && html`<p class="quiet">
  reported by ${names.length > 3 ? `${names.length} nodes` : names.map((name, i) => html`${i > 0 && ', '}<${NodeLink} name=${name} />`)}${ageMs >= 1000 && ` for ${duration(ageMs)}`} ${names.every(isStale) && html`<${Stale} />`}
</p>`

export function Problems() {
  const { items, total } = problems()
  if (!total && !catalog.services && showsServices()) return html`<${Section} id="problems" title="Checking for problems"><p class="quiet">Waiting for the service catalog…</p><//>`
  if (!total) return html`<${Section} id="problems" title="No problems found"><p class="quiet"><${Message} value=${allClear()} /></p><//>`
  const observed = observers().length
  const note = observed < cluster.members.length && html`<${Message} value="Includes the warnings of ${observed} of ${count(cluster.members.length)} nodes; 'meshkv doctor' checks all of them." />`
  return html`<${Section} id="problems" title=${plural(total, 'problem')} note=${note}>
    <ul class="problems">${items.map((p) => html`<li key=${p.key} class=${p.level}>
      <p><span class="hidden">${p.level === 'bad' ? 'Error' : 'Warning'}: </span><b>${p.cause}</b></p>
      <${Reporters} names=${p.reporters} ageMs=${p.ageMs} />
      ${p.fix && html`<p class="fix">${p.fix}</p>`}
      ${p.symptoms?.map((s) => html`<div key=${s.key} class="symptom"><p><span class="quiet">Symptom: </span>${s.cause}</p>${s.fix && html`<p class="fix">${s.fix}</p>`}</div>`)}
    </li>`)}</ul>
  <//>`
}
