// The recent changes to a keyspace, each with a diff and the command that undoes it.
import { useEffect, useState } from 'preact/hooks'
import { messageOf, path, request } from './api.js'
import { Message, Text } from './common.js'
import { html } from './html.js'
import { ago, decodeBase64, decodeText, plural, size } from './text.js'
import { indentJSON, isJSONContainer } from './value.js'

const periods = { '10m': 'Last 10 minutes', '1h': 'Last hour', '24h': 'Last 24 hours' }
const maxChanges = 50
const maxLines = 40

/** @param {PastValue} [v] @returns {string[]} */
function linesOf(v) {
  if (!v) return []
  const bytes = decodeBase64(v.value ?? '')
  const text = decodeText(bytes)
  const lines = text === null ? [`binary, ${size(bytes.length)}`] : v.type ? [`${v.type} ${text}`] : (isJSONContainer(text) ? indentJSON(text) : text).split('\n')
  return v.expires ? [...lines, `(expires ${new Date(v.expires).toLocaleString()})`] : lines
}

/** Shows the lines between the common start and the common end of two values. @param {{change: PastChange}} props */
function Diff({ change }) {
  const [old, next] = [linesOf(change.old), linesOf(change.new)]
  while (old.length > 1 && next.length > 1 && old[0] === next[0]) { old.shift(); next.shift() }
  while (old.length > 1 && next.length > 1 && old.at(-1) === next.at(-1)) { old.pop(); next.pop() }
  /** @param {string[]} lines */
  const show = (lines) => html`<${Text} value=${lines.slice(0, maxLines).map((line) => line.slice(0, 500)).join('\n') + (lines.length > maxLines ? '\n…' : '')} multiline />`
  return html`<div class="diff">${old.length > 0 && html`<del>${show(old)}</del>`}${next.length > 0 && html`<ins>${show(next)}</ins>`}</div>`
}

/** @param {string} word */
const shellQuote = (word) => /^[\w@:./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`

/**
 * The command names the node, because the change has another time at each node.
 * @param {string} keyspace @param {string} prefix @param {string} node @param {PastChange} change
 */
function undoCommand(keyspace, prefix, node, change) {
  const before = new Date(Date.parse(change.time) - 1).toISOString()
  return `meshkv keyspace rollback ${keyspace} --to ${shellQuote(`${before}@${node}`)}${prefix && ` --prefix ${shellQuote(prefix)}`}`
}

/** @param {{keyspace: string, prefix: string}} props */
export function Changes({ keyspace, prefix }) {
  const [since, setSince] = useState('10m')
  const [loads, setLoads] = useState(0)
  const [past, setPast] = useState(/** @type {Past | null} */ (null))
  const [error, setError] = useState('')
  useEffect(() => { // only on demand, because each request reads the history from disk
    let canceled = false
    request(`changes/${path(keyspace)}?${new URLSearchParams({ since, prefix, limit: `${maxChanges}` })}`, { seconds: 15 })
      .then((p) => canceled || (setPast(p), setError('')), (err) => canceled || (setPast(null), setError(messageOf(err))))
    return () => { canceled = true }
  }, [keyspace, prefix, since, loads])
  const changes = past?.changes ?? []
  return html`<article class="detail panel" aria-label="Recent changes">
    <h2>Recent changes</h2>
    <div class="tools">
      <select aria-label="Period" value=${since} onChange=${(/** @type {any} */ e) => setSince(e.target.value)}>${Object.entries(periods).map(([value, label]) => html`<option value=${value}>${label}</option>`)}</select>
      <button onClick=${() => setLoads(loads + 1)}>Refresh</button>
    </div>
    ${error && html`<p class="quiet"><${Message} value=${error} /></p>`}
    ${past && html`<p class="quiet">${past.next && 'The newest '}${plural(changes.length, 'change')}, as seen by <${Text} value=${past.node} />.
      ${past.gap && html` Earlier changes may be missing: <${Text} value=${past.gap} />.`}</p>
      <ol class="history">${changes.map((c, i) => html`<li key="${c.time}/${c.key ?? c.key_b64}/${i}" class=${c.new ? 'put' : 'delete'}>
        <b><${Text} value=${c.key ?? '(binary key)'} /></b> ${!c.new ? 'deleted' : c.old ? 'changed' : 'created'} ${c.origin && html`by <${Text} value=${c.origin} />`} <span class="quiet">${ago(c.time, Date.now())}</span>
        <${Diff} change=${c} />
        <details><summary>Undo this and all later changes</summary><code><${Text} value=${undoCommand(keyspace, prefix, past.node, c)} /></code></details>
      </li>`)}</ol>`}
  </article>`
}
