// The page of one service instance: its definition and checks, and the network path and warnings of its node.
import { path } from './api.js'
import { cluster } from './cluster.js'
import { Alert, dash, Facts, Section, Text } from './common.js'
import { html } from './html.js'
import { Checks, instanceColumns, useInstances } from './instances.js'
import { pathOf, Warnings } from './member.js'
import { useReports } from './reports.js'

const refreshIntervalMs = 2000

/** Renders one line for each item, or a dash if there are none. @param {string[]} items */
const lines = (items) => items.length ? items.map((item) => html`<div><${Text} value=${item} /></div>`) : dash

/** @type {Column<Instance>[]} */
const columns = [
  instanceColumns.status, instanceColumns.node, instanceColumns.address,
  { title: 'Zone', cell: (i) => i.node.zone ? html`<${Text} value=${i.node.zone} />` : dash },
  { title: 'Registered', class: 'wide', cell: (i) => i.held ? 'for as long as its process runs' : dash },
  { title: 'Tags', cell: (i) => lines(i.service.tags ?? []) },
  { title: 'Metadata', class: 'wide', cell: (i) => lines(Object.entries(i.service.meta ?? {}).map(([key, value]) => `${key}=${value}`)) },
  { title: 'Network path to its node', class: 'wide', cell: (i) => {
    const member = cluster.memberByName.get(i.node.name)
    return member ? pathOf(member) : dash
  } },
]

/** @param {{service: string, node: string, id: string}} props */
export function InstancePage({ service, node, id }) {
  const { answer, error } = useInstances(`services/${path(service)}?node=${encodeURIComponent(node)}`)
  const instance = answer?.instances.find((i) => i.service.id === id)
  const member = cluster.memberByName.get(node)
  useReports(member ? [member] : [], refreshIntervalMs)
  const title = html`<a href="#/services">Services</a> / <a href="#/services/${path(service)}"><${Text} value=${service} /></a> / <${Text} value=${id} />`
  return html`<${Section} id="instance" title=${title}>
      <${Alert} value=${error} />
      ${instance ? html`<${Facts} of=${instance} columns=${columns} />`
        : !error && html`<p class="quiet">${answer ? html`No such instance is registered at <${Text} value=${node} />.` : 'Loading…'}</p>`}
    <//>
    ${instance && html`<${Checks} title="Checks" node=${node} checks=${[...instance.checks, ...instance.node.checks]} />`}
    ${member && html`<${Warnings} member=${member} title="Warnings of its node" />`}`
}
