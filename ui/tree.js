// The key tree. Folders exist only in this view: it splits keys at "/", which meshkv itself never does.
import { useState } from 'preact/hooks'
import { Text } from './common.js'
import { html } from './html.js'
import { ago, count, plural } from './text.js'
import { Preview } from './value.js'

/** Folders start expanded if the list has at most this many keys. */
const autoExpandKeys = 30
/** Deeper levels are not split into folders, so that the indentation leaves room for the names. */
const maxDepth = 6
/** How long a changed key is highlighted. */
const highlightMs = 3000

/**
 * Returns the visible lines for the sorted rows below a folder.
 * @param {KeyRow[]} rows @param {string} parent @param {number} depth @param {(folder: string) => boolean} isExpanded @returns {TreeLine[]}
 */
function linesOf(rows, parent, depth, isExpanded) {
  /** Binary keys are not split, because their escaped text is not a usable prefix. @param {KeyRow} row */
  const folderOf = (row) => depth < maxDepth && row.entry.key !== undefined ? row.text.slice(0, row.text.indexOf('/', parent.length) + 1) : ''
  return [...Map.groupBy(rows, (row) => folderOf(row) || row)].flatMap(([group, members]) => {
    if (typeof group !== 'string') return [{ depth, row: group, label: group.text.startsWith(parent) && group.text.slice(parent.length) || group.text }]
    return [{ depth, folder: group, rows: members, label: group.slice(parent.length) }, ...isExpanded(group) ? linesOf(members, group, depth + 1, isExpanded) : []]
  })
}

/** Moves the focus between lines with the up and down arrows. @param {KeyboardEvent} e */
function moveFocus(e) {
  const step = e.key === 'ArrowDown' ? 1 : e.key === 'ArrowUp' ? -1 : 0
  if (!step) return
  e.preventDefault()
  const lines = /** @type {HTMLElement[]} */ ([.../** @type {Element} */ (e.currentTarget).querySelectorAll('.line')])
  lines[lines.indexOf(/** @type {HTMLElement} */ (document.activeElement)) + step]?.focus()
}

/** @param {{list: import('./keylist.js').KeyList, openID: string, setPrefix: (prefix: string) => void}} props */
export function Tree({ list, openID, setPrefix }) {
  const [toggled, setToggled] = useState(/** @type {Map<string, boolean>} */ (new Map()))
  const [startsExpanded] = useState(list.rows.length <= autoExpandKeys)
  const now = Date.now()
  const openKey = list.rows.find((r) => r.id === openID)?.text ?? ''
  const isExpanded = (/** @type {string} */ folder) => toggled.get(folder) ?? (startsExpanded || openKey.startsWith(folder))
  const lines = linesOf(list.rows, list.root, 0, isExpanded)
  const unlisted = list.truncated ? list.laterFolders.filter((folder) => !list.rows.some((r) => r.text.startsWith(folder))) : []

  /** @param {KeyRow} row @param {string} label */
  const keyLine = (row, label) => html`<a class="line" href="#/keys/${encodeURIComponent(list.keyspace)}/${row.id}" aria-current=${row.id === openID ? 'true' : undefined}>
    <span class="key"><${Text} value=${label} />${list.conflicts.has(row.id) && html` <span class="badge warn">conflict</span>`}</span>
    <span class="preview"><${Preview} entry=${row.entry} /></span>
    <span class="detail-text">${ago(row.entry.modified, now)}</span>
  </a>`

  /** @param {string} folder @param {KeyRow[]} rows @param {string} label */
  const folderLine = (folder, rows, label) => {
    const conflicts = rows.filter((r) => list.conflicts.has(r.id)).length
    const partial = list.truncated && rows.at(-1) === list.rows.at(-1)
    return html`<button class="line folder" aria-expanded=${isExpanded(folder)} onClick=${() => setToggled(new Map(toggled).set(folder, !isExpanded(folder)))}>
      <span class="key"><${Text} value=${label} />${conflicts > 0 && html` <span class="badge warn">${plural(conflicts, 'conflict')}</span>`}</span>
      <span class="detail-text">${partial ? `${count(rows.length)}+ keys` : plural(rows.length, 'key')}</span>
    </button>`
  }

  return html`<ul class="keys panel" onKeyDown=${moveFocus}>
    ${lines.map((line) => 'row' in line
      ? html`<li key=${line.row.id} style=${{ '--depth': line.depth }} class=${now - line.row.changedAt < highlightMs ? 'fresh' : ''}>${keyLine(line.row, line.label)}</li>`
      : html`<li key="/${line.folder}" style=${{ '--depth': line.depth }}>${folderLine(line.folder, line.rows, line.label)}</li>`)}
    ${unlisted.map((folder) => html`<li key="/${folder}"><button class="line folder" onClick=${() => setPrefix(folder)}>
      <span class="key"><${Text} value=${folder.slice(list.root.length)} /></span><span class="detail-text">open</span>
    </button></li>`)}
  </ul>`
}
