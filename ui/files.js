// The Files view: which host runs which push of "meshkv files". docs/design/files.md describes the keys.
import { useEffect, useState } from 'preact/hooks'
import { messageOf, path, stream } from './api.js'
import { cluster, grantedPrefixes } from './cluster.js'
import { Alert, dash, Section, State, Table, Text } from './common.js'
import { html } from './html.js'
import { age, count, decodeBase64, plural } from './text.js'

const root = '~meshkv/files/'
const formats = [1, 2]
const pollIntervalMs = 2000
const maxKeyspaces = 50
const maxDirectories = 20
const maxRows = 100

/** @param {string} keyspace @param {string} prefix @param {string} query @returns {Promise<{key: string, value?: string}[]>} */
async function list(keyspace, prefix, query) {
  const entries = []
  for await (const entry of stream(`keys/${path(keyspace)}?prefix=${encodeURIComponent(prefix)}&${query}`, AbortSignal.timeout(5000))) if (entry.key) entries.push(entry)
  return entries
}

/** Returns the names of the directories that the caller may read. It reads one key of each, and skips its chunks. @param {string} keyspace */
async function directoryNames(keyspace) {
  const granted = grantedPrefixes('read', keyspace)
  if (!granted.some((prefix) => root.startsWith(prefix))) return granted.flatMap((prefix) => prefix.match(/^~meshkv\/files\/([^/]+)\/$/)?.[1] ?? [])
  const names = []
  for (let after = root; names.length <= maxDirectories;) {
    const [entry] = await list(keyspace, root, `limit=1&after=${encodeURIComponent(after)}`)
    if (!entry) break
    const [name] = entry.key.slice(root.length).split('/')
    names.push(name)
    after = `${root}${name}/~`
  }
  return [...new Set(names)]
}

/** Returns a stored record, or null if it is damaged or has another format. @param {{value?: string}} entry */
function decode(entry) {
  try {
    const record = JSON.parse(new TextDecoder().decode(decodeBase64(entry.value ?? '')))
    return formats.includes(record.format) ? record : null
  } catch {
    return null
  }
}

/** Applies the rules of Host.Describe in internal/cli/files/plan. @param {SyncHost} host @param {Push[]} pushes @returns {[string, string?]} */
function describe({ name, online, report }, pushes) {
  const due = pushes.find((p) => p.state === 'complete' || p.state === 'staged' && p.hosts?.includes(name))
  if (!online && !report.once) return ['unreachable', 'sync is not running, or its node is down or cut off']
  if (report.skipped) return [report.failed ? 'failed' : 'waiting', `push ${report.skipped}: ${report.reason}`]
  if (report.verifying) return ['verifying', report.unhealthy || report.warning || 'waiting for health results from after the reload to stay good']
  if (due?.state === 'staged' && due.id === report.expired) return ['pending', `its clock is ahead of the pusher's, so it takes push ${due.id} for abandoned; synchronize the clocks`]
  if (due && due.id !== report.live) return ['pending', report.warning || `push ${due.id} is not applied yet`]
  if (report.modified) return ['modified', report.warning]
  if (report.once && pushes.length === 0 && !report.live) return ['ok', report.warning || 'it has no files, because nothing has been pushed under this name']
  return ['ok', report.warning || (report.once ? "as of its last 'sync --once'" : '')]
}

/** Reports whether a host's node has left the cluster. @param {SyncHost} host */
const departed = ({ online, report }) => !online && report.node && cluster.members.length > 0 && !cluster.members.some((m) => m.name === report.node)

/** @param {string} keyspace @param {string} name @returns {Promise<Directory>} */
async function fetchDirectory(keyspace, name) {
  const prefix = `${root}${name}/`
  const address = `${keyspace}/${name}`
  try {
    const records = (await list(keyspace, `${prefix}pushes/`, 'values')).map(decode)
    /** @type {Push[]} */
    const pushes = records.filter(Boolean).map((p) => p.state === 'staged' && Date.now() >= p.lease_end_ms ? { ...p, state: 'abandoned' } : p)
    pushes.sort((a, b) => b.time_ms - a.time_ms || (a.id < b.id ? 1 : -1))
    /** @type {Map<string, SyncHost>} */
    const byName = new Map()
    for (const entry of await list(keyspace, `${prefix}hosts/`, 'values')) {
      const [, hostName, kind] = entry.key.slice(prefix.length).split('/')
      const host = byName.get(hostName) ?? { name: hostName, online: false, report: {} }
      if (kind === 'online') host.online = true
      if (kind === 'report') host.report = decode(entry) ?? { warning: 'cannot read the report' }
      byName.set(hostName, host)
    }
    const hosts = [...byName.values()].filter((host) => !departed(host)).map((host) => {
      const [state, detail] = describe(host, pushes)
      return { name: host.name, live: host.report.live, state, detail, rejected: host.report.failed ? host.report.skipped : undefined, reason: host.report.reason }
    })
    hosts.sort((a, b) => Number(a.state === 'ok') - Number(b.state === 'ok'))
    return { address, pushes, hosts, error: pushes.length < records.length ? 'A push is damaged, or was made by a newer version of meshkv.' : '' }
  } catch (err) {
    return { address, pushes: [], hosts: [], error: messageOf(err) }
  }
}

/** Reads the keyspaces one at a time, to leave the browser's connections to the other polls. @param {string[]} keyspaces */
async function fetchDirectories(keyspaces) {
  /** @type {Directory[]} */
  const directories = []
  for (const keyspace of keyspaces) {
    try {
      for (const name of await directoryNames(keyspace)) {
        if (directories.length <= maxDirectories) directories.push(await fetchDirectory(keyspace, name))
      }
    } catch (err) {
      directories.push({ address: keyspace, pushes: [], hosts: [], error: messageOf(err) })
    }
  }
  return directories
}

/** @type {Record<string, string>} */
const levels = { ok: 'good', complete: 'good', failed: 'bad', unreachable: 'bad', withdrawn: 'bad' }

/** @param {string} state */
const stateCell = (state, failed = false) => html`<${State} level=${failed ? 'bad' : levels[state] ?? 'warn'}>${state}<//>`

/** @param {string | undefined} value */
const optional = (value) => value ? html`<${Text} value=${String(value)} multiline />` : dash

/** @param {string | undefined} id */
const pushID = (id) => id ? html`<span class="push-id">${optional(id)}</span>` : dash

/** Describes the hosts that still report a push as failed, or returns ''. @param {Push} push @param {HostRow[]} hosts */
function failure(push, hosts) {
  const failed = hosts.filter((h) => h.rejected === push.id)
  return failed.length ? `failed on ${plural(failed.length, 'host')}: ${failed[0].reason ?? ''}` : ''
}

/** @type {Column<HostRow>[]} */
const hostColumns = [
  { title: 'Host', cell: (h) => optional(h.name) },
  { title: 'Runs push', cell: (h) => pushID(h.live) },
  { title: 'State', cell: (h) => stateCell(h.state) },
  { title: 'Why', class: 'wide', cell: (h) => optional(h.detail) },
]

/** @param {HostRow[]} hosts @returns {Column<Push>[]} */
const pushColumns = (hosts) => [
  { title: 'Push', cell: (p) => pushID(p.id) },
  { title: 'State', cell: (p) => stateCell(p.state, failure(p, hosts) !== '') },
  { title: 'Hosts', cell: (p) => count(hosts.filter((h) => h.live === p.id).length) },
  { title: 'Files', cell: (p) => count(p.files) },
  { title: 'Age', cell: (p) => age(new Date(p.time_ms).toJSON(), Date.now()) || dash },
  { title: 'From node', cell: (p) => optional(p.node) },
  { title: 'Why', class: 'wide', cell: (p) => optional(p.reason || failure(p, hosts)) },
]

/** @param {{directory: Directory, index: number}} props */
function DirectorySection({ directory: { address, pushes, hosts, error }, index }) {
  const current = pushes.find((p) => p.state === 'complete')
  const note = current && `${count(hosts.filter((h) => h.live === current.id).length)} of ${plural(hosts.length, 'host')} on the current push, ${current.id}`
  return html`<${Section} id="files-${index}" title=${html`<${Text} value=${address} />`} note=${note}>
    <${Alert} value=${error} />
    <div class="stack">
      ${hosts.length > 0 && html`<${Table} label="Hosts of ${address}" columns=${hostColumns} rows=${hosts.slice(0, maxRows)} rowKey=${(/** @type {HostRow} */ h) => h.name} />`}
      ${pushes.length > 0 && html`<${Table} label="Pushes of ${address}" columns=${pushColumns(hosts)} rows=${pushes.slice(0, maxRows)} rowKey=${(/** @type {Push} */ p) => p.id} />`}
    </div>
    ${hosts.length > maxRows && html`<p class="footnote">Showing ${maxRows} of ${count(hosts.length)} hosts, problems first. <code>meshkv files status</code> lists all.</p>`}
  <//>`
}

export function Files() {
  const [directories, setDirectories] = useState(/** @type {Directory[] | null} */ (null))
  const eventual = cluster.keyspaces.filter((k) => k.mode === 'eventual' && /^[^_][^~]*$/.test(k.name)).map((k) => k.name)
  const names = eventual.slice(0, maxKeyspaces)
  useEffect(() => {
    let canceled = false
    let timer = 0
    const poll = async () => {
      if (!document.hidden) {
        const fetched = await fetchDirectories(names)
        if (!canceled) setDirectories(fetched)
      }
      if (!canceled) timer = setTimeout(poll, pollIntervalMs)
    }
    poll()
    return () => {
      canceled = true
      clearTimeout(timer)
    }
  }, [names.join()])
  if (!directories) return html`<p class="quiet">Loading…</p>`
  const partial = directories.length > maxDirectories || eventual.length > names.length
  return html`${directories.slice(0, maxDirectories).map((directory, index) => html`<${DirectorySection} key=${directory.address} directory=${directory} index=${index} />`)}
    ${!directories.length && html`<${Section} id="files" title="Files"><p class="quiet">There is no directory that you may read. Publish one with <code>meshkv files push DIR KS/NAME</code>.</p><//>`}
    ${partial && html`<p class="quiet">This view shows up to ${maxDirectories} directories in the first ${maxKeyspaces} keyspaces. <code>meshkv files status KS/NAME</code> shows any other.</p>`}`
}
