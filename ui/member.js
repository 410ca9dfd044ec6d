// What the node list, a node's page and an instance's page show about a member.
import { cluster, isStale } from './cluster.js'
import { dash, Message, NodeLink, Section, Stale, State } from './common.js'
import { html } from './html.js'
import { ago, duration, plural } from './text.js'

/** @param {Member} m */
export const roleOf = (m) => (m.roles.includes('server') ? m.roles : ['member', ...m.roles]).join(', ')

/** Renders a member's health, and the age of its figures if they are stale. @param {Member} m */
export function healthOf(m) {
  const report = cluster.reports[m.name]
  const age = report?.status && isStale(m.name) && html` <${Stale} /><small>figures from ${duration(Math.max(Date.now() - report.at, 1000))} ago</small>`
  if (m.status !== 'alive') return html`<${State} level=${m.status === 'failed' ? 'bad' : 'warn'}>${m.status}<//>${age}${m.last_seen && html`<small>last seen over ${ago(m.last_seen, Date.now())}</small>`}`
  if (report?.error) return html`<${State} level="warn">no status<//>${age}<small>${report.error}</small>`
  if (report?.status?.ready === false) return html`<${State} level="warn">not ready<//>${age}`
  const warnings = report?.status?.problems.length
  return html`<${State} level=${warnings ? 'warn' : 'good'}>${warnings ? plural(warnings, 'warning') : 'alive'}<//>${age}`
}

/** Renders a figure from a member's last report, or a dash if there is none. @param {Member} m @param {(status: Status) => any} figure */
export function reported(m, figure) {
  const status = cluster.reports[m.name]?.status
  const content = status ? figure(status) : dash
  return content !== dash && isStale(m.name) ? html`<span class="outdated">${content}</span>` : content
}

/** Describes how the serving node reaches a member. @param {Member} m */
export function pathOf(m) {
  const self = cluster.status?.name
  if (m.name === self) return 'This node serves the web UI.'
  if (m.status !== 'alive') return html`<${State} level=${m.status === 'failed' ? 'bad' : 'warn'}>${self} gets no response from this node.<//>`
  const via = m.via?.length ? m.via.map((name, i) => html`${i > 0 && ', '}<${NodeLink} name=${name} />`) : 'other members'
  const route = m.connection === 'relay' ? html`Relayed by ${via}, because this node accepts no connections.`
    : m.connection === 'gateway' ? html`Through ${via}, because this node reaches only some members.` : 'Direct.'
  return html`${route}${m.rtt_ms ? ` The round trip from ${self} takes ${duration(m.rtt_ms)}.` : ''}`
}

/** Lists the warnings in a member's last report. It renders nothing if there are none. @param {{member: Member, title: string}} props */
export function Warnings({ member, title }) {
  const status = cluster.reports[member.name]?.status
  const found = [
    ...(status?.not_ready ?? []).map((reason) => ({ level: 'bad', cause: `Not ready: ${reason}`, fix: '' })),
    ...(status?.problems ?? []).map((p) => ({ level: 'warn', ...p })),
  ]
  return found.length > 0 && html`<${Section} id="warnings" title=${title} note=${isStale(member.name) && html`<${Stale} />`}>
    <ul class="problems">${found.map((p) => html`<li class=${p.level}>
      <p><b><${Message} value=${p.cause} /></b></p>${p.fix && html`<p class="fix"><${Message} value=${p.fix} /></p>`}
    </li>`)}</ul>
  <//>`
}
