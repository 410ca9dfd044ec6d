// The keyspace table: health, size, write rate and, for strong keyspaces, leader and failure tolerance.
import { cluster, failureTolerance, quorumLost } from './cluster.js'
import { dash, NodeLink, Section, State, Table, Text } from './common.js'
import { html } from './html.js'
import { listOf } from './list.js'
import { count, plural, size } from './text.js'

/** A longer list of keyspaces gets filters and pages. */
const maxPlainRows = 20

/** @param {string} name @returns {[Level, string]} */
function eventualState(name) {
  const k = cluster.status?.keyspaces.find((s) => s.name === name)
  if (!k) return ['idle', 'no local replica']
  if (k.diverged) return ['bad', 'diverged']
  if (k.fuse_held > 0) return ['warn', 'mass deletion blocked']
  // The API omits failed nodes from a keyspace's replica set, so any unreachable node may be a replica.
  const unreachable = cluster.members.filter((m) => m.status !== 'alive').length
  if (unreachable) return ['warn', `${plural(unreachable, 'node')} unreachable`]
  if (k.bootstrap.running) return ['busy', `initial sync${k.bootstrap.total ? ` ${Math.min(100, Math.floor(100 * k.bootstrap.done / k.bootstrap.total))}%` : ''}`]
  if (k.links_behind > 0) return ['warn', 'replicas lagging']
  if (k.sessions_running > 0) return ['busy', 'repairing']
  if (k.unequal > 0) return ['busy', 'converging']
  return k.neighbours ? ['good', 'in sync'] : ['idle', 'single replica']
}

/** @param {string} name */
const votersOf = (name) => cluster.groups[name]?.voters.filter((v) => v.role === 'voter') ?? []

/** @param {string} name @returns {[Level, string]} */
function strongState(name) {
  if (quorumLost(name)) return ['bad', 'no quorum']
  const group = cluster.groups[name]
  if (!group) return ['idle', 'unknown']
  if (!group.leader) return ['warn', 'no leader']
  const unreachable = votersOf(name).filter((v) => !v.alive).length
  return unreachable ? ['warn', `${plural(unreachable, 'voter')} unreachable`] : ['good', 'healthy']
}

/** @param {KeyspaceInfo} k */
const healthOf = (k) => k.mode === 'strong' ? strongState(k.name) : eventualState(k.name)

/** @param {KeyspaceInfo} k */
function stateOf(k) {
  const [level, text] = healthOf(k)
  return html`<${State} level=${level}>${text}<//>`
}

/** @param {KeyspaceInfo} k */
function replicasOf(k) {
  if (k.mode !== 'strong') return `${count(k.members.length)} alive`
  const voters = votersOf(k.name)
  return voters.length ? `${voters.filter((v) => v.alive).length} of ${plural(voters.length, 'voter')}` : dash
}

/** @param {KeyspaceInfo} k */
function toleranceOf(k) {
  const n = k.mode === 'strong' ? failureTolerance(k.name) : null
  if (n === null) return dash
  return html`<${State} level=${n < 0 ? 'bad' : n ? 'good' : 'warn'}>${n < 0 ? 'exceeded' : plural(n, 'server')}<//>`
}

/** @param {KeyspaceInfo} k */
const keysOf = (k) => k.size_unknown ? dash
  : html`${count(k.keys)}${!!k.conflicts && html`<small title="meshkv ls ${k.name} --conflicts lists them">${plural(k.conflicts, 'conflict')}</small>`}`

/** @param {number | undefined} rate */
const formatRate = (rate) => rate === undefined ? dash : rate && rate < 10 ? rate.toFixed(1) : count(rate)

/** @type {Column<KeyspaceInfo>[]} */
const columns = [
  { title: 'Name', cell: (k) => html`<a href="#/keys/${encodeURIComponent(k.name)}"><${Text} value=${k.name} /></a>` },
  { title: 'Status', class: 'wide', cell: stateOf },
  { title: 'Mode', cell: (k) => k.mode },
  { title: 'Replicas', cell: replicasOf },
  { title: 'Leader', cell: (k) => cluster.groups[k.name]?.leader ? html`<${NodeLink} name=${cluster.groups[k.name].leader} />` : dash },
  { title: 'Failure tolerance', cell: toleranceOf },
  { title: 'Keys', class: 'number', cell: keysOf },
  { title: 'Size', class: 'number', cell: (k) => k.size_unknown ? dash : size(k.bytes) },
  { title: 'Writes/s', class: 'number', cell: (k) => formatRate(cluster.rates[k.name]) },
]

/** @type {ListSpec<KeyspaceInfo>} */
const spec = {
  noun: 'keyspaces',
  hint: 'Name, status or mode',
  columns,
  statuses: ['unhealthy', 'other'],
  statusOf: (k) => ['bad', 'warn'].includes(healthOf(k)[0]) ? 'unhealthy' : 'other',
  textOf: (k) => `${k.name} ${healthOf(k)[1]} ${k.mode}`,
  rowKey: (k) => k.name,
}

export function Keyspaces() {
  const keyspaces = cluster.keyspaces.filter((k) => !k.name.startsWith('_'))
  if (!keyspaces.length) return html`<${Section} id="keyspaces" title="Keyspaces"><p class="quiet">There are no keyspaces yet. Create one with <code>meshkv put demo/hello world</code>.</p><//>`
  return html`<${Section} id="keyspaces" title="Keyspaces" note="as seen by ${cluster.status?.name}">
    ${keyspaces.length > maxPlainRows ? listOf(spec, keyspaces).table : html`<${Table} label="List of keyspaces" columns=${columns} rows=${keyspaces} rowKey=${spec.rowKey} />`}
  <//>`
}
