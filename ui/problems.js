// The problem list: unreachable nodes, unhealthy Raft groups and the observers' warnings, with suggested fixes.
import { cluster, observers } from './cluster.js'
import { Message, Section } from './common.js'
import { html } from './html.js'
import { plural } from './text.js'

/** @typedef {{level: 'bad' | 'warn', cause: string, fix: string, reporters: string[]}} Item */

/** Joins names for a sentence, abbreviating a long list. @param {string[]} names */
const joinNames = (names) => names.length > 5 ? `${names.slice(0, 5).join(', ')} and ${names.length - 5} more` : names.join(names.length === 2 ? ' and ' : ', ')

/** Returns all problems, errors first. Identical reports from several nodes are merged. @returns {Item[]} */
export function problems() {
  /** @type {Map<string, Item>} */
  const byText = new Map()
  /** @param {'bad' | 'warn'} level @param {string[]} reporters @param {string} cause @param {string} [fix] */
  const add = (level, reporters, cause, fix = '') => {
    const existing = byText.get(cause + fix)
    if (existing) existing.reporters.push(...reporters)
    else byText.set(cause + fix, { level, cause, fix, reporters: [...reporters] })
  }
  const self = [cluster.status?.name ?? '']
  const failed = cluster.members.filter((m) => m.status === 'failed').map((m) => m.name)
  if (failed.length) {
    const reporters = Object.keys(cluster.views).filter((name) => cluster.views[name].members.some((m) => failed.includes(m.name) && m.status === 'failed'))
    add('bad', reporters, `${joinNames(failed)} ${failed.length > 1 ? 'are' : 'is'} unreachable`,
      "Check the machine, its agent and the network. If a node is permanently gone, remove it with 'meshkv force-leave NODE'.")
  }
  const health = cluster.status?.health
  for (const p of health?.problems ?? []) add(p.kind === 'majority' ? 'bad' : 'warn', self, p.problem, p.action)
  const repeatsHealth = (/** @type {Problem} */ { cause }) => health?.problems.some((p) => p.problem === cause)
  for (const [name, view] of Object.entries(cluster.views)) {
    for (const reason of view.status?.not_ready ?? []) add('bad', [name], `Not ready: ${reason}`)
    for (const p of view.status?.problems ?? []) if (!repeatsHealth(p)) add('warn', [name], p.cause, p.fix)
    if (view.error && !failed.includes(name)) add('warn', self, `Cannot get the status of ${name}: ${view.error}`)
  }
  if (!health && (cluster.status?.failure_tolerance ?? 0) < 0) {
    add('bad', self, 'A strong keyspace has lost its quorum', 'Sign in with admin permission to see the details.')
  }
  return [...byText.values()].sort((a, b) => Number(b.level === 'bad') - Number(a.level === 'bad'))
}

/** Describes a cluster without known problems, including what was not checked. */
function allClear() {
  const total = cluster.members.length
  const alive = cluster.members.filter((m) => m.status === 'alive').length
  const checked = Object.values(cluster.views).filter((v) => v.status).length
  const nodes = `${alive} of ${plural(total, 'node')} alive.`
  if (!cluster.status?.diagnosis) return `${nodes} Warnings are visible only with admin permission.`
  return checked < total ? `${nodes} No warnings on the ${plural(checked, 'node')} checked; 'meshkv doctor' checks all of them.` : `${nodes} No warnings.`
}

export function Problems() {
  const found = problems()
  if (!found.length) return html`<${Section} id="problems" title="No problems found"><p class="quiet"><${Message} value=${allClear()} /></p><//>`
  const observed = observers().length
  const note = observed < cluster.members.length && html`<${Message} value="Includes the warnings of ${observed} of ${cluster.members.length} nodes; 'meshkv doctor' checks all of them." />`
  return html`<${Section} id="problems" title=${plural(found.length, 'problem')} note=${note}>
    <ul class="problems">${found.map((p) => html`<li key=${p.cause + p.fix} class=${p.level}>
      <p><span class="hidden">${p.level === 'bad' ? 'Error' : 'Warning'}: </span><b><${Message} value=${p.cause} /></b></p>
      <p class="quiet">reported by ${p.reporters.length > 3 ? `${p.reporters.length} nodes` : joinNames(p.reporters)}</p>
      ${p.fix && html`<p class="fix"><${Message} value=${p.fix} /></p>`}
    </li>`)}</ul>
  <//>`
}
