// The Keys view: a tree of keys, and the value, concurrent values and history of the selected key.
import { useEffect, useRef, useState } from 'preact/hooks'
import { messageOf, path, request } from './api.js'
import { Changes } from './changes.js'
import { cluster, hasPermission, quorumLost } from './cluster.js'
import { Message, State, Text } from './common.js'
import { Delete, Put } from './dialog.js'
import { html } from './html.js'
import { KeyList, readKey } from './keylist.js'
import { ago, decodeBase64, decodePercent, decodeText, duration, plural } from './text.js'
import { Tree } from './tree.js'
import { Preview, Value } from './value.js'

/** Returns a function that redraws the component, at most every 50 ms. */
function useRedraw() {
  const [, setGeneration] = useState(0)
  const scheduled = useRef(false)
  return () => {
    if (scheduled.current) return
    scheduled.current = true
    setTimeout(() => {
      scheduled.current = false
      setGeneration((n) => n + 1)
    }, 50)
  }
}

/** Labels for the types of history events. Other types are shown as they are. @type {Record<string, string>} */
const eventLabels = { delete: 'deleted', 'owner-failed': 'owner failed' }

/** @param {{keyspace: string, id: string, version: string}} props */
function History({ keyspace, id, version }) {
  const [events, setEvents] = useState(/** @type {HistoryEvent[] | null} */ (null))
  const [error, setError] = useState('')
  useEffect(() => {
    let canceled = false
    request(`history/${path(keyspace)}/${id}?limit=30`).then((h) => canceled || setEvents(h.events), (err) => canceled || setError(messageOf(err)))
    return () => { canceled = true }
  }, [keyspace, id, version])
  const now = Date.now()
  if (error) return html`<p class="quiet"><${Message} value=${error} /></p>`
  if (!events) return null
  if (!events.length) return html`<p class="quiet">This node has no history for this key.</p>`
  return html`<ol class="history">${events.map((e, i) => html`<li key=${i} class=${e.type}>
    <b>${eventLabels[e.type] ?? e.type}</b> ${e.origin && html`by <${Text} value=${e.origin} />`} <span class="quiet">${ago(e.modified ?? e.arrived, now)}${e.lag_ms ? `, replicated in ${duration(Math.max(e.lag_ms, 0.1))}` : ''}</span>
    ${e.value !== undefined && html`<span class="preview"><${Preview} entry=${{ value: e.value }} /></span>`}
  </li>`)}</ol>`
}

/** @param {{value: Value}} props */
const Origin = ({ value }) => html`Written ${value.origin && html`by <${Text} value=${value.origin} />, `}${ago(value.modified, Date.now())}`

/** Shows the value of a counter, set or other CRDT. @param {{keyspace: string, id: string, type: string, version: string}} props */
function TypedValue({ keyspace, id, type, version }) {
  const [value, setValue] = useState('')
  useEffect(() => {
    request(`${type.replace('inverse-', '')}/${path(keyspace)}/${id}`).then((v) => setValue(JSON.stringify(v.value_text ?? v.value, null, 2)), (err) => setValue(messageOf(err)))
  }, [keyspace, id, type, version])
  return html`<div class="value"><p class="quiet">${type}</p><pre tabindex="0" aria-label="Value"><${Text} value=${value} multiline /></pre></div>`
}

const notFound = 'This key does not exist.'

/** Shows the selected key. @param {{list: KeyList, id: string}} props */
function Detail({ list, id }) {
  const [entry, setEntry] = useState(/** @type {Entry | null} */ (null))
  const [error, setError] = useState('')
  const [dialog, setDialog] = useState('')
  const { keyspace } = list
  const row = list.rows.find((r) => r.id === id)
  const absent = !row && list.state === 'live' && !list.truncated && !list.prefix
  const version = row?.entry.version ?? ''
  const type = row?.entry.type
  const loading = list.state === 'loading' // until the list is loaded, the key's type is unknown
  useEffect(() => {
    let canceled = false
    if (type || loading) return
    if (absent) { // skip the request, because browsers log every 404 as an error
      setEntry(null)
      return setError(notFound)
    }
    readKey(keyspace, id, list.mode === 'local').then((e) => canceled || (setEntry(e), setError(e ? '' : notFound)), (err) => canceled || setError(messageOf(err)))
    return () => { canceled = true }
  }, [keyspace, id, version, type, loading, absent, list.conflicts.get(id)])
  const text = row?.text ?? decodePercent(id.replace(/%[89A-F]./gi, '%3F'))
  const shown = type ? row.entry : entry
  const currentText = entry && decodeText(decodeBase64(entry.value ?? ''))
  // An editor that opened empty, for a binary value or before the read returns, would erase the value.
  const editable = entry ? currentText !== null : error === notFound
  const writable = hasPermission('write', keyspace, text) && !type && list.mode !== 'local'
  return html`<article class="detail panel" aria-label="Key">
    <a class="back" href="#/keys/${encodeURIComponent(keyspace)}">← All keys</a>
    <h2><${Text} value=${text} /></h2>
    ${list.mode === 'local' && html`<p><${State} level="warn">No quorum: this value may be stale<//></p>`}
    ${error && !type ? html`<p class="quiet"><${Message} value=${error} /></p>` : shown && html`
      <p class="quiet"><${Origin} value=${shown} />${shown.expires && html`, expires ${new Date(shown.expires).toLocaleString()}`}${shown.ephemeral && ', ephemeral'}, version <code>${shown.version}</code></p>
      ${type ? html`<${TypedValue} keyspace=${keyspace} id=${id} type=${type} version=${version} />` : html`<${Value} key=${id} value=${shown.value} />`}
      ${shown.siblings?.length ? html`<h3>${plural(shown.siblings.length, 'concurrent value')}</h3>
        <p class="quiet">These writes conflict with the value above, which reads return. The next put replaces them all.</p>
        ${shown.siblings.map((s) => html`<div class="sibling" key=${s.version}><p class="quiet"><${Origin} value=${s} /></p><${Value} value=${s.value} /></div>`)}` : ''}`}
    ${writable && html`<p class="actions"><button disabled=${!editable} onClick=${() => setDialog('put')}>Edit…</button>${entry && html`<button onClick=${() => setDialog('delete')}>Delete…</button>`}</p>`}
    ${list.mode === 'eventual' && html`<h3>History</h3><${History} keyspace=${keyspace} id=${id} version=${version} />`}
    ${dialog === 'put' && html`<${Put} keyspace=${keyspace} id=${id} text=${text} value=${currentText ?? ''} close=${() => setDialog('')} />`}
    ${dialog === 'delete' && html`<${Delete} keyspace=${keyspace} id=${id} text=${text} close=${() => setDialog('')} />`}
  </article>`
}

/** @param {{list: KeyList}} props */
function ListState({ list }) {
  if (list.state === 'live') return html`<${State} level="good">${list.truncated ? 'first ' : ''}${plural(list.rows.length, 'key')}, live<//>`
  if (list.mode === 'local') return html`<${State} level="warn">No quorum: these keys may be stale<//>`
  return list.state === 'loading' ? html`<${State} level="busy">loading<//>` : html`<${State} level="warn">not up to date<//>`
}

/** @param {{keyspace: string, id: string}} props id is the percent-encoded selected key, or empty */
export function Keys({ keyspace, id }) {
  const redraw = useRedraw()
  const [prefix, setPrefix] = useState('')
  const [creating, setCreating] = useState(false)
  const latest = useRef(/** @type {KeyList | null} */ (null))
  useEffect(() => setPrefix(''), [keyspace])
  const info = cluster.keyspaces.find((k) => k.name === keyspace)
  const mode = info?.mode === 'strong' && quorumLost(keyspace) ? 'local' : info?.mode
  useEffect(() => {
    if (!mode) return
    const debounce = setTimeout(() => {
      latest.current = new KeyList(keyspace, prefix, mode, redraw)
      redraw()
    }, prefix ? 150 : 0)
    return () => {
      clearTimeout(debounce)
      latest.current?.close()
    }
  }, [keyspace, prefix, mode])
  const list = info && latest.current?.keyspace === keyspace ? latest.current : null
  return html`<section class="browser ${id && list ? 'opened' : ''}" aria-label="Keys">
    <div class="listing">
      <form class="tools" onSubmit=${(/** @type {Event} */ e) => e.preventDefault()}>
        <select aria-label="Keyspace" value=${keyspace} onChange=${(/** @type {any} */ e) => { location.hash = `#/keys/${encodeURIComponent(e.target.value)}` }}>
          ${!info && html`<option value=${keyspace}>${keyspace}</option>`}
          ${cluster.keyspaces.map((k) => html`<option key=${k.name} value=${k.name}>${k.name}</option>`)}
        </select>
        <input id="filter" type="search" placeholder="Prefix" aria-label="Key prefix" value=${prefix} spellcheck="false" autocomplete="off" onInput=${(/** @type {any} */ e) => setPrefix(e.target.value)} />
        ${hasPermission('write', keyspace) && !keyspace.startsWith('_') && mode !== 'local' && html`<button type="button" onClick=${() => setCreating(true)}>New key…</button>`}
      </form>
      ${!info && html`<p class="quiet">This node has no keyspace with this name.</p>`}
      ${list && html`<p class="list-state quiet"><${ListState} list=${list} /> ${list.error && html`<${Message} value=${list.error} />`}
          ${list.root && html` <button class="plain" onClick=${() => setPrefix(list.root.replace(/[^/]*\/$/, ''))}>Parent folder</button>`}</p>
        ${list.rows.length > 0 && html`<${Tree} key="${keyspace}/${list.prefix}" list=${list} openID=${id} setPrefix=${setPrefix} />`}
        ${list.truncated && html`<p class="footnote"><button onClick=${() => list.showMore()}>Show more</button></p>`}`}
    </div>
    ${id && list ? html`<${Detail} key="${keyspace}/${id}" list=${list} id=${id} />`
      : list && mode !== 'local' && !keyspace.startsWith('_') ? html`<${Changes} key=${keyspace} keyspace=${keyspace} prefix=${list.prefix} />`
      : html`<p class="detail panel placeholder quiet">Select a key to see its value, concurrent values and history.</p>`}
    ${creating && html`<${Put} keyspace=${keyspace} close=${() => setCreating(false)} />`}
  </section>`
}
