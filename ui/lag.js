// The replication lag section: how old each node's writes are when they arrive at each observer.
import { useEffect, useRef } from 'preact/hooks'
import { cluster, isStale, observers } from './cluster.js'
import { dash, fitMatrix, Matrix, Section, shortName } from './common.js'
import { html } from './html.js'
import { count, duration } from './text.js'

/** The most matrix columns that fit next to the chart. */
const maxColumnsBesideChart = 7

/** Returns the highest p99 lag of an origin's writes across an observer's keyspaces. @param {Status} status @param {string} origin */
function worstLag(status, origin) {
  /** @type {{lag: number, keyspace: string} | null} */
  let worst = null
  for (const k of status.keyspaces) {
    for (const o of k.origins) {
      if (o.name === origin && o.count > 0 && o.p99_ms >= (worst?.lag ?? -1)) worst = { lag: o.p99_ms, keyspace: k.name }
    }
  }
  return worst
}

/** Renders the lag of an origin's writes at one observer. @param {string} origin @param {string} observer */
function lagCell(origin, observer) {
  const status = cluster.reports[observer]?.status
  if (!status) return html`<td class="unknown">?</td>`
  const worst = worstLag(status, origin)
  if (!worst) return html`<td class="unknown">${dash}</td>`
  if (isStale(origin) || isStale(observer)) return html`<td class="outdated">${duration(worst.lag)}</td>`
  const level = worst.lag >= 10_000 ? 'bad' : worst.lag >= 1000 ? 'warn' : `heat${worst.lag >= 200 ? 2 : worst.lag >= 50 ? 1 : 0}`
  return html`<td class=${level} title="Highest in keyspace ${worst.keyspace}">${duration(worst.lag)}</td>`
}

/** @param {number} at Unix seconds */
const formatTime = (at) => new Date(at * 1000).toTimeString().slice(0, 8)

const colors = ['#3b7dd8', '#d9772b', '#2f9e6e', '#b25fc4', '#c94f4f', '#7f8c3a', '#4aa3b5', '#96749e']

/** Plots each observer's highest lag over time. @param {{names: string[]}} props */
function Chart({ names }) {
  const container = useRef(/** @type {HTMLDivElement | null} */ (null))
  const plot = useRef(/** @type {uPlot | null} */ (null))
  const data = [cluster.lags.map((l) => l.at), ...names.map((name) => cluster.lags.map((l) => l.worst[name] ?? null))]
  useEffect(() => {
    const box = container.current
    if (!box) return
    const dark = matchMedia('(prefers-color-scheme: dark)')
    const create = () => {
      plot.current?.destroy()
      const css = getComputedStyle(box)
      const axis = { stroke: css.color, grid: { stroke: css.borderColor, width: 1 }, ticks: { show: false }, font: `12px ${css.fontFamily}` }
      plot.current = new uPlot({
        width: box.clientWidth, height: 170, legend: { show: false }, cursor: { show: false }, padding: [10, 30, 0, 0],
        scales: { x: { range: (/** @type {any} */ _, /** @type {number} */ first, /** @type {number} */ last) => [Math.min(first, last - 60), last] }, y: { range: (/** @type {any} */ _, /** @type {number} */ _low, /** @type {number} */ high) => [0, Math.max(high * 1.1, 10)] } },
        axes: [{ ...axis, size: 30, gap: 8, space: 70, values: (/** @type {any} */ _, /** @type {number[]} */ ticks) => ticks.map(formatTime) }, { ...axis, size: 62, values: (/** @type {any} */ _, /** @type {number[]} */ ticks) => ticks.map(duration) }],
        series: [{}, ...names.map((label, i) => ({ label, stroke: colors[i % colors.length], width: 1.5, points: { show: false } }))],
      }, data, box)
    }
    create()
    const resizeObserver = new ResizeObserver(() => plot.current?.setSize({ width: box.clientWidth, height: 170 }))
    resizeObserver.observe(box)
    dark.addEventListener('change', create)
    addEventListener('theme', create)
    return () => {
      resizeObserver.disconnect()
      dark.removeEventListener('change', create)
      removeEventListener('theme', create)
      plot.current?.destroy()
      plot.current = null
    }
  }, [names.join()])
  useEffect(() => plot.current?.setData(data))
  return html`<figure class="chart panel">
    <p>Highest lag per node since this page was opened</p>
    <div ref=${container} role="img" aria-label="Lag by node over the last ten minutes. The table has the current values."></div>
    <figcaption>${names.map((name, i) => html`<span key=${name}><svg viewBox="0 0 12 4" aria-hidden="true"><rect width="12" height="3" fill=${colors[i % colors.length]} /></svg>${shortName(name)}</span>`)}</figcaption>
  </figure>`
}

export function Lag() {
  const shown = fitMatrix(observers())
  const total = cluster.members.length
  if (shown.length < 2) return null
  return html`<${Section} id="lag" title="Replication lag" note="p99, last 5 minutes">
    <div class="stack ${total <= maxColumnsBesideChart ? 'beside' : ''}">
      <${Chart} names=${observers().filter((m) => cluster.lags.some((l) => m.name in l.worst)).slice(0, colors.length).map((m) => m.name)} />
      <${Matrix} label="Lag by writer and receiver" corner="From ↓ To →" members=${shown} cell=${lagCell} />
    </div>
    ${shown.length < total && html`<p class="footnote">Showing ${shown.length} of ${count(total)} nodes.</p>`}
  <//>`
}
