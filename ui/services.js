// The Services view: the service catalog, and the instances of one service.
import { path } from './api.js'
import { catalog, mayReadServices } from './catalog.js'
import { cluster, isCutOff } from './cluster.js'
import { Alert, dash, Section, Stale, State, Text } from './common.js'
import { html } from './html.js'
import { checkStatuses, InstanceList, levels, tagsOf, useInstances } from './instances.js'
import { listOf } from './list.js'
import { count, plural } from './text.js'

/** A service is critical if all of its instances are, passing if all of them pass, and otherwise warning. @param {ServiceSummary} s @returns {CheckStatus} */
const statusOf = (s) => !s.passing && !s.warning ? 'critical' : s.warning || s.critical ? 'warning' : 'passing'

/** @param {ServiceSummary} s */
const healthOf = (s) => html`<${State} level=${levels[statusOf(s)]}>${count(s.passing)} of ${count(s.passing + s.warning + s.critical)} passing<//>${(isCutOff() || catalog.error) && html` <${Stale} />`}`

/** @type {ListSpec<ServiceSummary>} */
const spec = {
  noun: 'services',
  hint: 'Name or tag',
  columns: [
    { title: 'Service', cell: (s) => html`<a href="#/services/${path(s.name)}"><${Text} value=${s.name} /></a>` },
    { title: 'Health', class: 'wide', cell: healthOf },
    { title: 'Warning', class: 'number', cell: (s) => s.warning ? count(s.warning) : dash },
    { title: 'Critical', class: 'number', cell: (s) => s.critical ? count(s.critical) : dash },
    { title: 'Tags', class: 'wide', cell: (s) => tagsOf(s.tags) },
  ],
  statuses: checkStatuses,
  statusOf,
  textOf: (s) => `${s.name} ${s.tags.join(' ')}`,
  rowKey: (s) => s.name,
}

/** @param {ServiceSummary[] | null} services */
function contentOf(services) {
  if (!mayReadServices()) return html`<p class="quiet">Listing services requires read permission on <code>_services</code>.</p>`
  if (!services) return !catalog.error && html`<p class="quiet">Loading…</p>`
  if (!services.length) return html`<p class="quiet">No service is registered. Add one with <code>meshkv service run NAME --port PORT -- COMMAND</code>.</p>`
  return html`${listOf(spec, services).table}
    ${isCutOff() && html`<p class="footnote">${cluster.status?.name} reaches no other node, so these counts include the last known status of their instances.</p>`}`
}

export const Services = () => html`<${Section} id="services" title="Services" note=${catalog.services?.length ? plural(catalog.services.length, 'service') : ''}>
  <${Alert} value=${catalog.error} />${contentOf(catalog.services)}
<//>`

/** @param {{name: string}} props */
export function Service({ name }) {
  const { answer, error } = useInstances(`services/${path(name)}`)
  return html`<${Section} id="service" title=${html`<a href="#/services">Services</a> / <${Text} value=${name} />`} note=${answer?.instances.length ? plural(answer.instances.length, 'instance') : ''}>
    <${InstanceList} instances=${answer?.instances} error=${error} of="service" />
  <//>`
}
