// The Nodes view: every member with its address, role, version and resource usage.
import { useEffect, useRef, useState } from 'preact/hooks'
import { messageOf } from './api.js'
import { cluster, dictionary, fetchStatus } from './cluster.js'
import { dash, Message, Section, State, Table, Text } from './common.js'
import { html } from './html.js'
import { duration, plural, size } from './text.js'

const pageSize = 25
const refreshIntervalMs = 10_000
/** Browsers open at most six connections to a host, and the cluster poll needs some of them. */
const maxConcurrentRequests = 3

/** @typedef {{status: Status | null, error: string}} Report */
/** @typedef {Member & {report: Report | undefined}} Row */

/**
 * Polls the status of the named members. Only the visible page is polled, so the load does not grow with the cluster.
 * @param {string[]} names @returns {Record<string, Report>}
 */
function useReports(names) {
  const reports = useRef(/** @type {Record<string, Report>} */ (dictionary())).current
  const [, setGeneration] = useState(0)
  useEffect(() => {
    let canceled = false
    const refresh = async () => {
      const queue = document.hidden ? [] : [...names]
      await Promise.all(Array.from({ length: maxConcurrentRequests }, async () => {
        for (let name; !canceled && (name = queue.shift());) {
          reports[name] = await fetchStatus(name).then((status) => ({ status, error: '' }), (err) => ({ status: null, error: messageOf(err) }))
          setGeneration((n) => n + 1)
        }
      }))
      if (!canceled) timer = setTimeout(refresh, refreshIntervalMs)
    }
    let timer = setTimeout(refresh, 150) // debounces typing in the filter
    return () => {
      canceled = true
      clearTimeout(timer)
    }
  }, [names.join()])
  return reports
}

/** @param {Member} m */
const roleOf = (m) => (m.roles.includes('server') ? m.roles : ['member', ...m.roles]).join(', ')

/** @param {Row} row */
function stateOf({ status, report }) {
  if (status !== 'alive') return html`<${State} level=${status === 'failed' ? 'bad' : 'warn'}>${status}<//>`
  if (report?.error) return html`<${State} level="warn">no status<//><small>${report.error}</small>`
  if (report?.status?.ready === false) return html`<${State} level="warn">not ready<//>`
  const warnings = report?.status?.problems ?? []
  if (warnings.length) return html`<details><summary><${State} level="warn">${plural(warnings.length, 'warning')}<//></summary>
    ${warnings.map((w) => html`<small><b><${Message} value=${w.cause} /></b></small>${w.fix && html`<small><${Message} value=${w.fix} /></small>`}`)}</details>`
  return html`<${State} level="good">alive<//>`
}

/** Makes a cell from a member's status, or a dash if there is none. @param {(status: Status) => any} cell @returns {(row: Row) => any} */
const fromStatus = (cell) => (row) => row.report?.status ? cell(row.report.status) : dash

/** Shortens a Go pseudo-version to its base version and commit. @param {string} version */
const shortVersion = (version) => version.replace(/-(?:0\.)?\d{14}-([\da-f]{7})[\da-f]*/, '-$1')

/** @type {Column<Row>[]} */
const columns = [
  { title: 'Name', cell: (m) => html`<${Text} value=${m.name} />${m.name === cluster.status?.name && html` <span class="badge">this node</span>`}` },
  { title: 'Status', cell: stateOf },
  { title: 'Address', class: 'wide', cell: (m) => html`<${Text} value=${m.addr} />` },
  { title: 'Role', cell: (m) => html`<${Text} value=${roleOf(m)} />` },
  { title: 'Zone', cell: (m) => m.zone ? html`<${Text} value=${m.zone} />` : dash },
  { title: 'Version', cell: fromStatus((s) => html`<span title=${s.version}><${Text} value=${shortVersion(s.version)} /></span>${s.version !== cluster.status?.version && html` <span class="badge warn" title="${cluster.status?.name} runs ${cluster.status?.version}">differs</span>`}`) },
  { title: 'Uptime', class: 'number', cell: fromStatus((s) => duration(s.uptime_seconds * 1000)) },
  { title: 'Memory', class: 'number', cell: fromStatus((s) => s.diagnosis?.memory_bytes ? size(s.diagnosis.memory_bytes) : dash) },
  { title: 'Disk used', class: 'number', cell: fromStatus((s) => s.storage.path ? size(s.storage.bytes) : dash) },
  { title: 'Disk free', class: 'number', cell: fromStatus((s) => s.diagnosis?.disk_bytes ? size(s.diagnosis.disk_free_bytes ?? 0) : dash) },
]

/** Sorts unreachable members first, then servers. @param {Member} m */
const rank = (m) => m.status !== 'alive' ? 0 : m.roles.includes('server') ? 1 : 2

export function Nodes() {
  const [filter, setFilter] = useState('')
  const [wantedPage, setPage] = useState(0)
  const words = filter.toLowerCase().split(/\s+/)
  const matching = cluster.members
    .filter((m) => words.every((word) => `${m.name} ${m.status} ${m.addr} ${roleOf(m)} ${m.zone}`.toLowerCase().includes(word)))
    .sort((a, b) => rank(a) - rank(b))
  const lastPage = Math.max(0, Math.ceil(matching.length / pageSize) - 1)
  const page = Math.min(wantedPage, lastPage)
  const visible = matching.slice(page * pageSize, (page + 1) * pageSize)
  const reports = useReports(visible.filter((m) => m.status === 'alive' && !cluster.views[m.name]).map((m) => m.name))
  const rows = visible.map((m) => ({ ...m, report: m.status === 'alive' ? cluster.views[m.name] ?? reports[m.name] : undefined }))
  const servers = cluster.members.filter((m) => m.roles.includes('server')).length
  return html`<${Section} id="nodes" title="Nodes" note="${plural(cluster.members.length, 'node')}, including ${plural(servers, 'server')}">
    <div class="tools">
      <input id="filter" type="search" placeholder="Name, status, address, role or zone" aria-label="Filter nodes" value=${filter} spellcheck="false" autocomplete="off"
        onInput=${(/** @type {any} */ e) => { setFilter(e.target.value); setPage(0) }} />
      ${lastPage > 0 && html`<p class="pager">
        <span class="quiet">${page * pageSize + 1}–${page * pageSize + visible.length} of ${matching.length}</span>
        <button disabled=${page === 0} onClick=${() => setPage(page - 1)}>Previous</button>
        <button disabled=${page === lastPage} onClick=${() => setPage(page + 1)}>Next</button>
      </p>`}
    </div>
    ${rows.length ? html`<${Table} label="Node list" columns=${columns} rows=${rows} rowKey=${(/** @type {Row} */ m) => m.name} />` : html`<p class="quiet">No node matches the filter.</p>`}
    ${!cluster.status?.diagnosis && html`<p class="footnote">Memory, free disk space and warnings require admin permission.</p>`}
  <//>`
}
