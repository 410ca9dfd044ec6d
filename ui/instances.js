// Service instances and their checks, which the pages of a service, a node and an instance share.
import { useEffect, useState } from 'preact/hooks'
import { messageOf, path, request } from './api.js'
import { isAlive } from './cluster.js'
import { Alert, dash, NodeLink, Section, Stale, State, Text } from './common.js'
import { html } from './html.js'
import { listOf } from './list.js'

/** How long a blocking query waits for a change. */
const waitSeconds = 20
/** The pause between two queries is a second, or this much for each instance of a large answer. */
const pausePerInstanceMs = 0.5
const maxTags = 6

/** The statuses of checks, instances and services, worst first. */
export const checkStatuses = ['critical', 'warning', 'passing']

/** @type {Record<CheckStatus, Level>} */
export const levels = { passing: 'good', warning: 'warn', critical: 'bad' }

/** Follows a list of instances with blocking queries. After an error, the last answer stays. @param {string} target a path of the API, with any query */
export function useInstances(target) {
  const [state, setState] = useState({ answer: /** @type {InstancesAnswer | null} */ (null), error: '' })
  useEffect(() => {
    const abort = new AbortController()
    let index = 0
    const poll = async () => {
      let pauseMs = 1000
      try {
        if (!document.hidden) {
          const blocking = index ? `${target.includes('?') ? '&' : '?'}index=${index}&wait=${waitSeconds}s` : ''
          /** @type {InstancesAnswer} */
          const answer = await request(target + blocking, { seconds: waitSeconds + 10, signal: abort.signal })
          index = answer.index
          pauseMs = Math.max(pauseMs, answer.instances.length * pausePerInstanceMs)
          setState({ answer, error: '' })
        }
      } catch (err) {
        index = 0
        setState((old) => ({ ...old, error: messageOf(err) }))
      }
      if (!abort.signal.aborted) timer = setTimeout(poll, pauseMs)
    }
    let timer = setTimeout(poll)
    return () => {
      abort.abort()
      clearTimeout(timer)
    }
  }, [target])
  return state
}

/** @param {string[] | undefined} tags */
export const tagsOf = (tags) => tags?.length
  ? html`<${Text} value=${tags.slice(0, maxTags).join(', ')} />${tags.length > maxTags && html` <span class="quiet">and ${tags.length - maxTags} more</span>`}`
  : dash

/** @param {Instance} i */
function addressOf({ service, node }) {
  const host = service.address || node.address
  return service.port ? `${host.includes(':') ? `[${host}]` : host}:${service.port}` : host
}

/** Lists the checks that do not pass with the first line of their output, or else counts the checks. @param {Instance} i */
function checksOf(i) {
  const all = [...i.node.checks, ...i.checks]
  const failing = all.filter((c) => c.status !== 'passing')
  if (!failing.length) return `${all.length} passing`
  return failing.map((c) => html`<div key=${c.id}><${Text} value=${c.name} /> <span class="quiet"><${Text} value=${(c.output || c.notes || '').split('\n')[0]} /></span></div>`)
}

/** The columns that lists of instances share with the page of one instance. @type {Record<'status' | 'service' | 'node' | 'address', Column<Instance>>} */
export const instanceColumns = {
  status: { title: 'Status', cell: (i) => html`<${State} level=${levels[i.status]}>${i.status}<//>${!isAlive(i.node.name) && html` <${Stale} />`}` },
  service: { title: 'Service', cell: (i) => html`<a href="#/services/${path(i.service.name)}"><${Text} value=${i.service.name} /></a>` },
  node: { title: 'Node', cell: (i) => html`<${NodeLink} name=${i.node.name} />` },
  address: { title: 'Address', class: 'wide', cell: (i) => html`<span class="address"><${Text} value=${addressOf(i)} /></span>` },
}

/** @param {{instances: Instance[] | undefined, error: string, of: 'service' | 'node'}} props the instances of one service, or of one node */
export function InstanceList({ instances, error, of }) {
  if (!instances?.length) return error ? html`<${Alert} value=${error} />` : html`<p class="quiet">${instances ? `This ${of} has no instances.` : 'Loading…'}</p>`
  const other = of === 'service' ? 'node' : 'service'
  const { table } = listOf({
    noun: 'instances',
    hint: `ID, ${other}, address or tag`,
    columns: [
      { title: 'Instance', cell: (i) => html`<a href="#/services/${path(i.service.name, i.node.name, i.service.id)}"><${Text} value=${i.service.id} /></a>${i.held && html` <span class="badge" title="Registered for as long as its process runs">held</span>`}` },
      instanceColumns.status, instanceColumns[other], instanceColumns.address,
      { title: 'Tags', cell: (i) => tagsOf(i.service.tags) },
      { title: 'Checks', class: 'wide', cell: checksOf },
    ],
    statuses: checkStatuses,
    statusOf: (i) => i.status,
    textOf: (i) => `${i.service.id} ${i[other].name} ${addressOf(i)} ${i.service.tags?.join(' ') ?? ''}`,
    rowKey: (i) => `${i.node.name}/${i.service.id}`,
  }, instances)
  return html`<${Alert} value=${error} />${table}`
}

/** Lists checks that run on one node with their output, the worst first. @param {{title: string, node: string, checks: Check[]}} props */
export function Checks({ title, node, checks }) {
  const sorted = checkStatuses.flatMap((status) => checks.filter((c) => c.status === status))
  // The results of an unreachable node are the last known ones. A failed membership check is current, because the serving node judges it.
  const isStale = (/** @type {Check} */ c) => !isAlive(node) && (c.type !== 'membership' || c.status === 'passing')
  return html`<${Section} id="checks" title=${title} note="with the output at the last change of status">
    <ul class="checks panel">${sorted.map((c) => html`<li key=${c.id} class="value">
      <p><${State} level=${levels[c.status]}>${c.status}<//> <b><${Text} value=${c.name} /></b> <span class="quiet">${c.type} · <${Text} value=${c.id} /></span> ${isStale(c) && html`<${Stale} />`}</p>
      ${c.notes && html`<p class="quiet"><${Text} value=${c.notes} multiline /></p>`}
      ${c.output && html`<pre tabindex="0"><${Text} value=${c.output} multiline /></pre>`}
    </li>`)}</ul>
  <//>`
}
