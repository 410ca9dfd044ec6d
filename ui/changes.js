// The recent changes to a keyspace in bursts, each with diffs and the command that undoes it.
import { useEffect, useState } from 'preact/hooks'
import { messageOf, path, request } from './api.js'
import { Message, Text } from './common.js'
import { html } from './html.js'
import { ago, plural } from './text.js'

const periods = { '10m': 'Last 10 minutes', '1h': 'Last hour', '24h': 'Last 24 hours' }

/** @param {{lines: string[]}} props */
const Diff = ({ lines }) => html`<div class="diff">${lines.map((line) => {
  const text = html`<${Text} value=${/^[-+ ]/.test(line) ? line.slice(1) : line} multiline />`
  return line[0] === '-' ? html`<del>${text}</del>` : line[0] === '+' ? html`<ins>${text}</ins>` : html`<span class="quiet">${text}</span>`
})}</div>`

/** @param {{burst: Burst}} props */
const BurstItem = ({ burst }) => html`<li class=${burst.deletes ? 'delete' : 'put'}>
  <b><${Text} value=${burst.summary} /></b> <span class="quiet" title=${burst.first}>${ago(burst.last, Date.now())}</span>
  ${burst.samples.map((s) => html`${burst.count > 1 && html`<div class="key"><${Text} value=${s.key} /></div>`}<${Diff} lines=${s.diff} />`)}
  ${burst.count > burst.samples.length && html`<div class="quiet">and ${plural(burst.count - burst.samples.length, 'more change')}</div>`}
  <details><summary>Undo ${burst.count > 1 ? 'these changes' : 'this change'}</summary><code><${Text} value=${burst.command} /></code></details>
</li>`

/** @param {{keyspace: string, prefix: string}} props */
export function Changes({ keyspace, prefix }) {
  const [since, setSince] = useState('10m')
  const [loads, setLoads] = useState(0)
  const [past, setPast] = useState(/** @type {Bursts | null} */ (null))
  const [error, setError] = useState('')
  useEffect(() => { // only on demand, because each request reads the history from disk
    let canceled = false
    request(`bursts/${path(keyspace)}?${new URLSearchParams({ since, prefix })}`, { seconds: 60 })
      .then((p) => canceled || (setPast(p), setError('')), (err) => canceled || (setPast(null), setError(messageOf(err))))
    return () => { canceled = true }
  }, [keyspace, prefix, since, loads])
  const listed = past?.bursts.reduce((sum, b) => sum + b.count, 0) ?? 0
  return html`<article class="detail panel" aria-label="Recent changes">
    <h2>Recent changes</h2>
    <div class="tools">
      <select aria-label="Period" value=${since} onChange=${(/** @type {any} */ e) => setSince(e.target.value)}>${Object.entries(periods).map(([value, label]) => html`<option value=${value}>${label}</option>`)}</select>
      <button onClick=${() => setLoads(loads + 1)}>Refresh</button>
    </div>
    ${error && html`<p class="quiet"><${Message} value=${error} /></p>`}
    ${past && html`<p class="quiet">${past.more && 'The newest '}${plural(past.changes, 'change')}, as seen by <${Text} value=${past.node} />.
      ${listed < past.changes && ' Only the newest and the largest bursts are listed.'}
      ${past.gap && html` Changes may be missing: <${Text} value=${past.gap} />.`}</p>
      <ol class="history">${past.bursts.map((b) => html`<${BurstItem} key=${b.command} burst=${b} />`)}</ol>`}
  </article>`
}
