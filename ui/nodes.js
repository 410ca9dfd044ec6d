// The Nodes view: every member with its address, role, version and resource usage.
import { cluster } from './cluster.js'
import { dash, NodeLink, Section, Text } from './common.js'
import { html } from './html.js'
import { listOf } from './list.js'
import { healthOf, reported, roleOf } from './member.js'
import { useReports } from './reports.js'
import { duration, plural, size } from './text.js'

const refreshIntervalMs = 10_000

/** Shortens a Go pseudo-version to its base version and commit. @param {string} version */
const shortVersion = (version) => version.replace(/-(?:0\.)?\d{14}-([\da-f]{7})[\da-f]*/, '-$1')

/** The columns after the name. A node's page shows the same facts. @type {Column<Member>[]} */
export const memberColumns = [
  { title: 'Status', cell: healthOf },
  { title: 'Address', class: 'wide', cell: (m) => html`<${Text} value=${m.addr} />` },
  { title: 'Role', cell: (m) => html`<${Text} value=${roleOf(m)} />` },
  { title: 'Zone', cell: (m) => m.zone ? html`<${Text} value=${m.zone} />` : dash },
  { title: 'Version', cell: (m) => reported(m, (s) => html`<span title=${s.version}><${Text} value=${shortVersion(s.version)} /></span>${s.version !== cluster.status?.version && html` <span class="badge warn" title="${cluster.status?.name} runs ${cluster.status?.version}">differs</span>`}`) },
  { title: 'Uptime', class: 'number', cell: (m) => reported(m, (s) => duration(s.uptime_seconds * 1000)) },
  { title: 'Memory', class: 'number', cell: (m) => reported(m, (s) => s.diagnosis?.memory_bytes ? size(s.diagnosis.memory_bytes) : dash) },
  { title: 'Disk used', class: 'number', cell: (m) => reported(m, (s) => s.storage.path ? size(s.storage.bytes) : dash) },
  { title: 'Disk free', class: 'number', cell: (m) => reported(m, (s) => s.diagnosis?.disk_bytes ? size(s.diagnosis.disk_free_bytes ?? 0) : dash) },
]

/** @type {ListSpec<Member>} */
const spec = {
  noun: 'nodes',
  hint: 'Name, address, role or zone',
  columns: [{ title: 'Name', cell: (m) => html`<${NodeLink} name=${m.name} />${m.name === cluster.status?.name && html` <span class="badge">this node</span>`}` }, ...memberColumns],
  statuses: ['failed', 'suspect', 'alive'],
  statusOf: (m) => m.status,
  textOf: (m) => `${m.name} ${m.addr} ${roleOf(m)} ${m.zone}`,
  rowKey: (m) => m.name,
}

export function Nodes() {
  const servers = cluster.members.filter((m) => m.roles.includes('server'))
  const { visible, table } = listOf(spec, [...servers, ...cluster.members.filter((m) => !m.roles.includes('server'))])
  useReports(visible, refreshIntervalMs) // only the visible page is polled, so the load does not grow with the cluster
  return html`<${Section} id="nodes" title="Nodes" note="${plural(cluster.members.length, 'node')}, including ${plural(servers.length, 'server')}">
    ${table}
    ${!cluster.status?.diagnosis && html`<p class="footnote">Memory, free disk space and warnings require admin permission.</p>`}
  <//>`
}
