// The page of one node: its warnings, service instances, checks, keyspaces and network path.
import { showsServices } from './catalog.js'
import { cluster, isStale } from './cluster.js'
import { dash, Facts, NodeLink, Section, Stale, Table, Text } from './common.js'
import { html } from './html.js'
import { Checks, InstanceList, useInstances } from './instances.js'
import { pathOf, Warnings } from './member.js'
import { memberColumns } from './nodes.js'
import { hostColumns, useHosts } from './overlay.js'
import { useReports } from './reports.js'
import { count, duration, plural, size } from './text.js'

const refreshIntervalMs = 2000
/** How many keyspaces and links are listed. */
const maxRows = 50

/**
 * A table from a member's last report. It renders nothing without rows.
 * @template T @param {{member: Member, id: string, title: string, columns: Column<T>[], rows: T[], rowKey: (row: T) => string}} props
 */
const ReportTable = ({ member, id, title, columns, rows, rowKey }) => rows.length > 0 && html`<${Section} id=${id} title=${title} note=${isStale(member.name) && html`<${Stale} />`}>
  <div class=${isStale(member.name) ? 'outdated' : ''}><${Table} label=${title} columns=${columns} rows=${rows.slice(0, maxRows)} rowKey=${rowKey} /></div>
  ${rows.length > maxRows && html`<p class="footnote">Showing ${maxRows} of ${count(rows.length)}. <code>meshkv status</code> on the node lists all of them.</p>`}
<//>`

/** Ends the name under which a status lists the read-only replica of a strong keyspace. */
const mirrorSuffix = '~strong'

/** Lists a node's replicas of the users' keyspaces. @param {Status} status @returns {Replica[]} */
function replicasOf(status) {
  const eventual = status.keyspaces.filter((k) => !k.name.endsWith(mirrorSuffix) && !status.strong.some((s) => s.name === k.name))
  const mirrors = status.keyspaces.filter((k) => k.name.endsWith(mirrorSuffix)).map((k) => ({ ...k, name: k.name.slice(0, -mirrorSuffix.length) }))
  return [
    ...status.strong.map((s) => ({ name: s.name, role: s.role === 'copy' ? 'strong, read-only replica' : `strong, ${s.role}`, strong: s })),
    ...mirrors.filter((k) => !status.strong.some((s) => s.name === k.name)).map((k) => ({ name: k.name, role: 'strong, read-only replica', local: k })),
    ...eventual.map((k) => ({ name: k.name, role: 'eventual', local: k })),
  ].filter((r) => !r.name.startsWith('_'))
}

/** @type {Column<Replica>[]} */
const replicaColumns = [
  { title: 'Keyspace', cell: (r) => html`<a href="#/keys/${encodeURIComponent(r.name)}"><${Text} value=${r.name} /></a>` },
  { title: 'Replica', class: 'wide', cell: (r) => r.role },
  { title: 'Revision', class: 'number', cell: (r) => r.strong ? count(r.strong.revision) : dash },
  { title: 'Keys', class: 'number', cell: (r) => r.local ? count(r.local.keys) : dash },
  { title: 'Size', class: 'number', cell: (r) => r.local ? size(r.local.bytes) : dash },
  { title: 'Lag (p99)', class: 'number', cell: (r) => r.local?.lag.count ? duration(r.local.lag.p99_ms) : dash },
]

/** @type {Column<Link>[]} */
const linkColumns = [
  { title: 'Peer', cell: (l) => html`<${NodeLink} name=${l.peer} />` },
  { title: 'Round trip', class: 'number', cell: (l) => l.rtt_ms ? duration(l.rtt_ms) : dash },
  { title: 'Sent', class: 'number', cell: (l) => size(l.sent_bytes) },
  { title: 'Received', class: 'number', cell: (l) => size(l.recv_bytes) },
  { title: 'Queued writes', class: 'number', cell: (l) => count(l.queued) },
]

/** @param {{name: string}} props */
function NodeServices({ name }) {
  const { answer, error } = useInstances(`instances?node=${encodeURIComponent(name)}`)
  const node = answer?.nodes?.find((n) => n.name === name)
  return html`<${Section} id="instances" title="Service instances" note=${answer?.instances.length ? plural(answer.instances.length, 'instance') : ''}>
      <${InstanceList} instances=${answer?.instances} error=${error} of="node" />
    <//>
    ${node && html`<${Checks} title="Node checks" node=${name} checks=${node.checks} />`}`
}

/** @param {{name: string}} props */
export function Node({ name }) {
  const member = cluster.memberByName.get(name)
  useReports(member ? [member] : [], refreshIntervalMs)
  const [host] = useHosts(name).hosts
  const title = html`<a href="#/nodes">Nodes</a> / <${Text} value=${name} />`
  if (!member) return html`<${Section} id="node" title=${title}><p class="quiet">The cluster has no member with this name. The node may have left or been removed.</p><//>`
  const status = cluster.reports[name]?.status
  return html`<${Section} id="node" title=${title}>
      <${Facts} of=${member} columns=${[...memberColumns, { title: 'Network path', class: 'wide', cell: pathOf }]} />
      ${!cluster.status?.diagnosis && html`<p class="footnote">Memory, free disk space and warnings require admin permission.</p>`}
    <//>
    <${Warnings} member=${member} title="Warnings" />
    ${showsServices() && html`<${NodeServices} name=${name} />`}
    <${ReportTable} member=${member} id="replicas" title="Keyspaces" columns=${replicaColumns} rows=${status ? replicasOf(status) : []} rowKey=${(/** @type {Replica} */ r) => r.name} />
    <${ReportTable} member=${member} id="links" title="Links to peers" columns=${linkColumns} rows=${status?.links ?? []} rowKey=${(/** @type {Link} */ l) => l.peer} />
    ${host && html`<${Section} id="overlay" title="Container network"><${Facts} of=${host} columns=${hostColumns} /><//>`}`
}
