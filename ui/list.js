// A paged table with a text filter and a status filter. Its state is in the URL, so links and the Back button restore it.
import { Table } from './common.js'
import { html } from './html.js'
import { count } from './text.js'

const pageSize = 25

/** Reads and writes the query of the URL fragment. A page with two lists gives one of them a prefix. @param {string} prefix */
function urlQuery(prefix) {
  const [view, search] = location.hash.split('?')
  const query = new URLSearchParams(search)
  return {
    /** @param {string} name */
    get: (name) => query.get(prefix + name) ?? '',
    /** Sets parameters, and removes those with an empty value. @param {Record<string, string>} values */
    set(values) {
      for (const [name, value] of Object.entries(values)) {
        if (value) query.set(prefix + name, value)
        else query.delete(prefix + name)
      }
      history.replaceState(null, '', (view || '#/') + (query.size ? `?${query}` : ''))
      dispatchEvent(new Event('redraw'))
    },
  }
}

/**
 * Filters and pages rows. It returns the visible rows, and their table with its controls.
 * Rows are ordered by the position of their status in spec.statuses, and otherwise keep their order.
 * @template T @param {ListSpec<T>} spec @param {T[]} rows
 */
export function listOf({ noun, hint, columns, statuses, statusOf, textOf, rowKey, prefix = '' }, rows) {
  const query = urlQuery(prefix)
  const byStatus = Map.groupBy(rows, statusOf)
  const status = statuses.includes(query.get('status')) ? query.get('status') : ''
  const words = query.get('q').toLowerCase().split(/\s+/).filter(Boolean)
  /** @param {T} row */
  const hasWords = (row) => {
    const text = `${statusOf(row)} ${textOf(row)}`.toLowerCase()
    return words.every((word) => text.includes(word))
  }
  const selected = (status ? [status] : statuses).flatMap((s) => byStatus.get(s) ?? [])
  const matching = words.length ? selected.filter(hasWords) : selected
  const pages = Math.max(1, Math.ceil(matching.length / pageSize))
  const page = Math.min(Math.max(parseInt(query.get('page')) || 1, 1), pages)
  const first = (page - 1) * pageSize
  const visible = matching.slice(first, first + pageSize)
  /** @param {string} value @param {number} n */
  const choice = (value, n) => html`<button key=${value} aria-pressed=${value === status} onClick=${() => query.set({ status: value, page: '' })}>${value || 'all'} <span class="quiet">${count(n)}</span></button>`
  const table = html`<div class="tools filters">
      <input id=${prefix ? undefined : 'filter'} type="search" placeholder=${hint} aria-label="Filter ${noun}" value=${query.get('q')} spellcheck="false" autocomplete="off"
        onInput=${(/** @type {any} */ e) => query.set({ q: e.target.value, page: '' })} />
      <div class="choices" role="group" aria-label="Status of ${noun}">${choice('', rows.length)}${statuses.map((s) => choice(s, byStatus.get(s)?.length ?? 0))}</div>
      ${pages > 1 && html`<p class="pager">
        <span class="quiet">${count(first + 1)}–${count(first + visible.length)} of ${count(matching.length)}</span>
        <button disabled=${page === 1} onClick=${() => query.set({ page: `${page - 1}` })}>Previous</button>
        <button disabled=${page === pages} onClick=${() => query.set({ page: `${page + 1}` })}>Next</button>
      </p>`}
    </div>
    ${visible.length ? html`<${Table} label="List of ${noun}" columns=${columns} rows=${visible} rowKey=${rowKey} />` : html`<p class="quiet">No ${noun} match the filter.</p>`}`
  return { visible, table }
}
