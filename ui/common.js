// Components that several views share.
import { cluster, isStale } from './cluster.js'
import { html } from './html.js'
import { escapeInvisible } from './text.js'

/** Renders user-supplied text with its invisible characters escaped. If multiline is set, line breaks and tabs are preserved. @param {{value: string, multiline?: boolean}} props */
export const Text = ({ value, multiline }) => html`<bdi class="stored">${escapeInvisible(value, multiline).map((p) => p.escaped ? html`<span class="escaped">${p.text}</span>` : p.text)}</bdi>`

/** Renders a message from the node, formatting quoted meshkv commands as code. @param {{value: string}} props */
export const Message = ({ value }) => value.split(/(["'](?:sudo )?meshkv [^"']*["'])/).map((part, i) => i % 2 ? html`<code>${part.slice(1, -1)}</code>` : part)

/** @param {{id: string, title: any, note?: any, children?: any}} props */
export const Section = ({ id, title, note, children }) => html`<section id=${id} aria-labelledby="${id}-title" tabindex="-1">
  <header><h2 id="${id}-title">${title}</h2>${note && html`<p>${note}</p>`}</header>
  ${children}
</section>`

/** A status label with a colored dot. The text carries the meaning; the color only repeats it. @param {{level: Level, children?: any}} props */
export const State = ({ level, children }) => html`<span class="state ${level}">${children}</span>`

/** Marks figures that could not be refreshed, usually because their node is unreachable. */
export const Stale = () => html`<span class="badge warn" title="The last known state, which may have changed">stale</span>`

/** Shows the error of a request, if there is one. @param {{value: string}} props */
export const Alert = ({ value }) => value && html`<p class="error" role="alert"><${Message} value=${value} /></p>`

/** @param {{name: string}} props */
export const NodeLink = ({ name }) => html`<a href="#/nodes/${encodeURIComponent(name)}"><${Text} value=${name} /></a>`

/** The placeholder for a value that is unknown or does not apply. */
export const dash = '–'

/**
 * A table whose first column names the rows. On a narrow screen, each row becomes a card of labeled values, and dashes are hidden.
 * @template T @param {{label: string, columns: Column<T>[], rows: T[], rowKey: (row: T) => string}} props
 */
export const Table = ({ label, columns, rows, rowKey }) => html`<div class="panel"><table class="list" aria-label=${label}>
  <thead><tr>${columns.map((c) => html`<th scope="col" class=${c.class}>${c.title}</th>`)}</tr></thead>
  <tbody>${rows.map((row) => html`<tr key=${rowKey(row)}>${columns.map((c, i) => {
    const content = c.cell(row)
    return i ? html`<td class="${c.class ?? ''} ${content === dash ? 'blank' : ''}" data-label=${c.title}>${content}</td>` : html`<th scope="row">${content}</th>`
  })}</tr>`)}</tbody>
</table></div>`

/** Shows one row of a table as labeled values, and omits the dashes. @template T @param {{of: T, columns: Column<T>[]}} props */
export const Facts = ({ of, columns }) => html`<dl class="facts panel">${columns.map((c) => {
  const content = c.cell(of)
  return content !== dash && html`<div key=${c.title} class=${c.class}><dt>${c.title}</dt><dd>${content}</dd></div>`
})}</dl>`

/** Returns as many of the members as fit into a Matrix at the current window width. @param {Member[]} members */
export function fitMatrix(members) {
  const reservedPx = innerWidth > 820 ? 200 : 90 // page margins and row headers
  const columnPx = 60
  return members.slice(0, Math.max(2, Math.floor((innerWidth - reservedPx) / columnPx)))
}

/** Returns a member's name without its domain, unless that would be ambiguous. @param {string} name */
export function shortName(name) {
  const [host] = name.split('.')
  return cluster.members.some((m) => m.name !== name && m.name.split('.')[0] === host) ? name : host
}

/** @param {Member} m */
const matrixHeading = (m) => html`<a href="#/nodes/${encodeURIComponent(m.name)}">${shortName(m.name)}</a>${isStale(m.name) && html` <${Stale} />`}`

/** A table with one row and one column per member. @param {{label: string, corner: string, members: Member[], cell: (row: string, column: string) => any}} props */
export const Matrix = ({ label, corner, members, cell }) => html`<div class="panel"><table class="matrix" aria-label=${label}>
  <thead><tr><td>${corner}</td>${members.map((m) => html`<th scope="col" key=${m.name} title=${m.name}>${matrixHeading(m)}</th>`)}</tr></thead>
  <tbody>${members.map((row) => html`<tr key=${row.name}><th scope="row" title=${row.name}>${matrixHeading(row)}</th>
    ${members.map((column) => row === column ? html`<td class="self"><span class="hidden">same node</span></td>` : cell(row.name, column.name))}
  </tr>`)}</tbody>
</table></div>`
