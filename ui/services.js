// The Services view: the service catalog, and the instances and checks of one service.
import { useEffect, useState } from 'preact/hooks'
import { messageOf, path, request } from './api.js'
import { dash, Message, Section, State, Table, Text } from './common.js'
import { html } from './html.js'
import { plural } from './text.js'

/** @typedef {'passing' | 'warning' | 'critical'} CheckStatus */
/** @typedef {{name: string, tags: string[], passing: number, warning: number, critical: number}} Summary */
/** @typedef {{id: string, name: string, type: string, status: CheckStatus, notes?: string, output?: string}} Check */
/**
 * @typedef {{service: {name: string, id: string, address?: string, port?: number, tags?: string[]},
 *   node: {name: string, address: string, checks: Check[]}, status: CheckStatus, checks: Check[], held?: boolean}} Instance
 */

const pollIntervalMs = 1000
const maxRows = 200
const maxTags = 6

/** @type {Record<CheckStatus, Level>} */
const levels = { passing: 'good', warning: 'warn', critical: 'bad' }

/** Polls a path of the API. After an error, the last answer stays. @param {string} target @returns {{answer: any, error: string}} */
function usePolled(target) {
  const [state, setState] = useState({ answer: null, error: '' })
  useEffect(() => {
    let canceled = false
    let timer = 0
    const poll = async () => {
      if (!document.hidden) {
        const next = await request(target).then((answer) => ({ answer, error: '' }), (err) => ({ error: messageOf(err) }))
        if (!canceled) setState((old) => ({ ...old, ...next }))
      }
      if (!canceled) timer = setTimeout(poll, pollIntervalMs)
    }
    poll()
    return () => {
      canceled = true
      clearTimeout(timer)
    }
  }, [target])
  return state
}

/** @param {string[] | undefined} tags */
const tagsOf = (tags) => tags?.length
  ? html`<${Text} value=${tags.slice(0, maxTags).join(', ')} />${tags.length > maxTags && html` <span class="quiet">and ${tags.length - maxTags} more</span>`}`
  : dash

/** @param {Summary} s */
function healthOf(s) {
  const total = s.passing + s.warning + s.critical
  return html`<${State} level=${s.passing === total ? 'good' : s.critical === total ? 'bad' : 'warn'}>${s.passing} of ${total} passing<//>`
}

/** @type {Column<Summary>[]} */
const serviceColumns = [
  { title: 'Service', cell: (s) => html`<a href="#/services/${path(s.name)}"><${Text} value=${s.name} /></a>` },
  { title: 'Health', cell: healthOf },
  { title: 'Warning', class: 'number', cell: (s) => s.warning || dash },
  { title: 'Critical', class: 'number', cell: (s) => s.critical || dash },
  { title: 'Tags', class: 'wide', cell: (s) => tagsOf(s.tags) },
]

/** @param {Instance} i */
function addressOf({ service, node }) {
  const host = service.address || node.address
  return service.port ? `${host.includes(':') ? `[${host}]` : host}:${service.port}` : host
}

/** Lists the checks that do not pass with their output, or else counts the checks. @param {Instance} i */
function checksOf(i) {
  const all = [...i.node.checks, ...i.checks]
  const failing = all.filter((c) => c.status !== 'passing')
  if (!failing.length) return `${all.length} passing`
  return failing.map((c) => html`<div key=${c.id}><${Text} value=${c.name} /> <span class="quiet"><${Text} value=${(c.output || c.notes || '').split('\n')[0]} /></span></div>`)
}

/** @type {Column<Instance>[]} */
const instanceColumns = [
  { title: 'Instance', cell: (i) => html`<${Text} value=${i.service.id} />${i.held && html` <span class="badge" title="Registered for as long as its process runs">held</span>`}` },
  { title: 'Status', cell: (i) => html`<${State} level=${levels[i.status] ?? 'bad'}>${i.status}<//>` },
  { title: 'Node', cell: (i) => html`<${Text} value=${i.node.name} />` },
  { title: 'Address', class: 'wide', cell: (i) => html`<span class="address"><${Text} value=${addressOf(i)} /></span>` },
  { title: 'Tags', cell: (i) => tagsOf(i.service.tags) },
  { title: 'Checks', class: 'wide', cell: checksOf },
]

/**
 * A table that the user can filter, or the reason why there is none.
 * @template T
 * @param {{label: string, rows: T[] | undefined, error: string, empty: any, hint: string, columns: Column<T>[], rowKey: (row: T) => string, textOf: (row: T) => string}} props
 */
function Filtered({ label, rows, error, empty, hint, columns, rowKey, textOf }) {
  const [filter, setFilter] = useState('')
  const words = filter.toLowerCase().split(/\s+/)
  const matching = (rows ?? []).filter((row) => words.every((word) => textOf(row).toLowerCase().includes(word)))
  const problem = error && html`<p role="alert"><${State} level="bad"><${Message} value=${error} /><//></p>`
  if (!rows?.length) return problem || html`<p class="quiet">${rows ? empty : 'Loading…'}</p>`
  return html`${problem}
    <div class="tools"><input id="filter" type="search" placeholder=${hint} aria-label="Filter ${label.toLowerCase()}" value=${filter} spellcheck="false" autocomplete="off"
      onInput=${(/** @type {Event} */ e) => setFilter(/** @type {HTMLInputElement} */ (e.currentTarget).value)} /></div>
    ${matching.length ? html`<${Table} label=${label} columns=${columns} rows=${matching.slice(0, maxRows)} rowKey=${rowKey} />` : html`<p class="quiet">Nothing matches the filter.</p>`}
    ${matching.length > maxRows && html`<p class="footnote">Showing ${maxRows} of ${matching.length}. Use the filter to find the others.</p>`}`
}

function ServiceList() {
  const { answer, error } = usePolled('services')
  /** @type {Summary[] | undefined} */
  const rows = answer?.services.toSorted((/** @type {Summary} */ a, /** @type {Summary} */ b) => Math.sign(b.critical) - Math.sign(a.critical))
  return html`<${Section} id="services" title="Services" note=${rows?.length ? plural(rows.length, 'service') : ''}>
    <${Filtered} label="Services" rows=${rows} error=${error} hint="Name or tag" columns=${serviceColumns}
      empty=${html`No service is registered. Add one with <code>meshkv service run NAME --port PORT -- COMMAND</code>.`}
      rowKey=${(/** @type {Summary} */ s) => s.name} textOf=${(/** @type {Summary} */ s) => `${s.name} ${s.tags.join(' ')}`} />
  <//>`
}

/** @param {{name: string}} props */
function Service({ name }) {
  const { answer, error } = usePolled(`services/${path(name)}`)
  /** @type {Instance[] | undefined} */
  const rows = answer?.instances.toSorted((/** @type {Instance} */ a, /** @type {Instance} */ b) => Number(a.status === 'passing') - Number(b.status === 'passing'))
  return html`<${Section} id="service" title=${html`<a href="#/services">Services</a> / <${Text} value=${name} />`} note=${rows?.length ? plural(rows.length, 'instance') : ''}>
    <${Filtered} label="Instances" rows=${rows} error=${error} hint="ID, status, node, address or tag" columns=${instanceColumns} empty="This service has no instances."
      rowKey=${(/** @type {Instance} */ i) => `${i.node.name}/${i.service.id}`}
      textOf=${(/** @type {Instance} */ i) => `${i.service.id} ${i.status} ${i.node.name} ${addressOf(i)} ${i.service.tags?.join(' ') ?? ''}`} />
  <//>`
}

/** @param {{name: string}} props the selected service, or empty for the list */
export const Services = ({ name }) => name ? html`<${Service} key=${name} name=${name} />` : html`<${ServiceList} />`
