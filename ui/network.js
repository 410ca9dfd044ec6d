// The connectivity section: a picture of the members and a matrix of round-trip times.
import { cluster, isStale, observers } from './cluster.js'
import { dash, fitMatrix, Matrix, Section, shortName, Text } from './common.js'
import { html } from './html.js'
import { compareNames, count, duration } from './text.js'

/** The largest cluster that is drawn as a graph. Beyond it, the edges of a full mesh are unreadable. */
const maxGraphNodes = 12
/** The most matrix columns that fit next to the graph. */
const maxColumnsBesideGraph = 7
const width = 420
const height = 250
const radius = 88

/** Returns the pairs of reachable members that an observer reports as connected. @returns {string[][]} */
function edges() {
  /** @type {Map<string, string[]>} */
  const pairs = new Map()
  const reachable = new Set(cluster.members.filter((m) => m.status !== 'failed').map((m) => m.name))
  for (const [name, members] of Object.entries(cluster.memberLists)) {
    for (const { peer } of cluster.reports[name]?.status?.links ?? []) {
      if (isStale(name) || !reachable.has(peer) || members.find((m) => m.name === peer)?.status !== 'alive') continue
      const pair = [name, peer].sort()
      pairs.set(pair.join(' '), pair)
    }
  }
  return [...pairs.values()]
}

/** Shortens a name in the middle, because host names tend to differ at their ends. @param {string} name */
const abbreviate = (name) => name.length > 13 ? `${name.slice(0, 6)}…${name.slice(-6)}` : name

/** Draws the members on a circle, grouped by zone. Labels are outside the circle and edges inside, so they never cross. */
function Graph() {
  const members = cluster.members.toSorted((a, b) => compareNames(a.zone, b.zone))
  const links = edges()
  /** Returns the point at distance r from the center, in the direction of a member. @param {string} name @param {number} r */
  const point = (name, r) => {
    const angle = 2 * Math.PI * (members.findIndex((m) => m.name === name) - (members.length % 2 ? 0 : 0.5)) / members.length
    return { x: r * Math.sin(angle), y: -r * Math.cos(angle) }
  }
  const unreachable = members.filter((m) => m.status !== 'alive').length
  return html`<svg class="graph panel" viewBox="${-width / 2} ${-height / 2} ${width} ${height}" role="img"
      aria-label="${members.length} nodes with ${links.length} links${unreachable ? `, ${unreachable} unreachable` : ''}. The round-trip table has the details.">
    ${links.map((pair) => {
      const [a, b] = pair.map((name) => point(name, radius))
      return html`<line key=${pair.join(' ')} x1=${a.x} y1=${a.y} x2=${b.x} y2=${b.y} />`
    })}
    ${members.map((m) => {
      const [dot, label] = [point(m.name, radius), point(m.name, radius + 17)]
      return html`<g key=${m.name} class=${m.status}>
        <title>${m.name}: ${m.status}</title>
        <circle cx=${dot.x} cy=${dot.y} r=${m.name === cluster.status?.name ? 9 : 7} />
        <text x=${label.x} y=${label.y + 4} text-anchor=${Math.abs(label.x) < 1 ? 'middle' : label.x > 0 ? 'start' : 'end'}>${abbreviate(shortName(m.name))}</text>
      </g>`
    })}
  </svg>`
}

/** Draws a large cluster as one dot per member, grouped by zone. */
function ZoneMap() {
  const zones = [...Map.groupBy(cluster.members, (m) => m.zone)].sort(([a], [b]) => compareNames(a, b))
  return html`<ul class="zones">${zones.map(([zone, members]) => html`<li key=${zone} class="panel">
    <p><b><${Text} value=${zone || 'No zone'} /></b> <span class="quiet">${members.filter((m) => m.status === 'alive').length} of ${members.length} alive</span></p>
    <p class="dots" aria-hidden="true">${members.map((m) => html`<span key=${m.name} class=${m.status} title="${m.name}: ${m.status}"></span>`)}</p>
  </li>`)}</ul>`
}

/** Renders what one member reports about another: its round-trip time, or its status if it is not alive. @param {string} from @param {string} to */
function roundTripCell(from, to) {
  const members = cluster.memberLists[from]
  if (!members) return html`<td class="unknown">${isStale(from) ? '?' : ''}</td>`
  const peer = members.find((m) => m.name === to)
  if (isStale(from)) return html`<td class="outdated">${peer?.status === 'alive' && peer.rtt_ms ? duration(peer.rtt_ms) : dash}</td>`
  if (!peer) return html`<td class="warn">absent</td>`
  if (peer.status !== 'alive') return html`<td class=${peer.status === 'suspect' ? 'warn' : 'bad'}>${peer.status}</td>`
  const rtt = peer.rtt_ms ?? 0
  return html`<td class="heat${rtt > 200 ? 3 : rtt > 50 ? 2 : rtt > 5 ? 1 : 0}">${rtt ? duration(rtt) : dash}</td>`
}

export function Network() {
  const total = cluster.members.length
  if (total < 2) {
    return html`<${Section} id="network" title="Connectivity"><p class="quiet">This is the only node. To add one, run <code>meshkv agent --join HOST</code> on another machine.</p><//>`
  }
  const shown = fitMatrix(observers())
  return html`<${Section} id="network" title="Connectivity" note="round-trip time, measured by the node in each row">
    <div class="stack ${total <= maxColumnsBesideGraph ? 'beside' : ''}">
      ${total <= maxGraphNodes ? html`<${Graph} />` : html`<${ZoneMap} />`}
      <${Matrix} label="Round-trip times" corner="From ↓ To →" members=${shown} cell=${roundTripCell} />
    </div>
    ${shown.length < total && html`<p class="footnote">Showing ${shown.length} of ${count(total)} nodes. <code>meshkv rtt</code> prints all of them.</p>`}
  <//>`
}
