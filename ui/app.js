// Entry point of the web UI: the header, routing between views, sign-in and keyboard shortcuts.
import { render } from 'preact'
import { messageOf, request } from './api.js'
import { pollCatalog } from './catalog.js'
import { cluster, onChange, pollCluster, pollForever } from './cluster.js'
import { Message, State, Text } from './common.js'
import { Files } from './files.js'
import { Help } from './help.js'
import { html } from './html.js'
import { InstancePage } from './instance.js'
import { Keys } from './keys.js'
import { Keyspaces } from './keyspaces.js'
import { Lag } from './lag.js'
import { Locks } from './locks.js'
import { Network } from './network.js'
import { Node } from './node.js'
import { Nodes } from './nodes.js'
import { Overlay } from './overlay.js'
import { problems, Problems } from './problems.js'
import { Service, Services } from './services.js'
import { canonicalKeyID, count, decodePercent, duration, plural } from './text.js'
import { nextTheme, theme } from './theme.js'

/** The views and the prefixes of their URL fragments, in the order of their shortcut digits. */
const views = [
  { name: 'Cluster', hash: '#/' }, { name: 'Keys', hash: '#/keys' }, { name: 'Locks', hash: '#/locks' },
  { name: 'Nodes', hash: '#/nodes' }, { name: 'Services', hash: '#/services' }, { name: 'Files', hash: '#/files' },
  { name: 'Help', hash: '#/help' },
]

const currentView = () => views.findLast((v) => location.hash.startsWith(v.hash)) ?? views[0]

/** Shows how many more servers can fail. A cluster without servers has no tolerance. @param {{status: Status}} props */
function Tolerance({ status }) {
  const n = status.failure_tolerance ?? null
  if (n === null) return status.safe_to_stop ? null : html`<${State} level="warn">failure tolerance unknown<//>`
  const title = status.safe_to_stop ? 'It is safe to stop a server' : ['It is not safe to stop a server', ...status.health?.reasons ?? []].join('\n')
  return html`<span title=${title}><${State} level=${n < 0 ? 'bad' : status.safe_to_stop ? 'good' : 'warn'}>${n < 0 ? `no quorum at ${status.health?.seen_by ?? status.name}` : `failure tolerance ${n}`}<//></span>`
}

/** @param {{status: Status}} props */
function Summary({ status }) {
  const total = cluster.members.length
  const alive = cluster.members.filter((m) => m.status === 'alive').length
  const found = problems().total
  return html`<p class="summary">
    ${found > 0 && html`<a href="#/"><${State} level="warn">${plural(found, 'problem')}<//></a>`}
    <a href="#/nodes"><${State} level=${alive < total ? 'bad' : 'good'}>${count(alive)} of ${count(total)} alive<//></a>
    <${Tolerance} status=${status} />
  </p>`
}

function Header() {
  const status = cluster.needsSignIn ? null : cluster.status
  return html`<header class="top">
    <a class="skip" href="#main" onClick=${(/** @type {Event} */ e) => { e.preventDefault(); document.getElementById('main')?.focus() }}>Skip to content</a>
    <div class="bar">
      <h1><img src="icon.svg" alt="" />meshkv</h1>
      ${status && html`<dl class="identity">
        <div><dt>Cluster</dt><dd><${Text} value=${status.cluster_name ?? ''} /> ${status.cluster_id && html`<span class="quiet" title="Cluster ID">${status.cluster_id}</span>`}</dd></div>
        <div><dt>Node</dt><dd><${Text} value=${status.name} /></dd></div>
        <div><dt>Version</dt><dd><${Text} value=${status.version} /></dd></div>
      </dl>`}
      <button class="plain" onClick=${nextTheme} aria-label="Theme: ${theme()}" title="Theme: ${theme()}"><svg viewBox="0 0 16 16" aria-hidden="true"><circle cx="8" cy="8" r="6.5" /><path d="M8 1.5a6.5 6.5 0 0 1 0 13z" /></svg></button>
    </div>
    <div class="bar">
      <nav aria-label="Views">${views.map((v) => html`<a key=${v.hash} href=${v.hash} aria-current=${v === currentView() ? 'page' : undefined}>${v.name}</a>`)}</nav>
      ${status && html`<${Summary} status=${status} />`}
    </div>
  </header>`
}

function SignIn() {
  return html`<section class="sign-in"><h2>Sign in</h2>
    <p>This cluster is secured. Run <code>sudo meshkv ui</code> on one of its machines to get a single-use sign-in link.</p>
    ${cluster.error && html`<p class="error" role="alert"><${Message} value=${cluster.error} /></p>`}
  </section>`
}

function View() {
  const [, view, ...segments] = location.hash.split('?')[0].split('/') // the query holds the filters of lists
  const [name, node, id] = segments.map(decodePercent)
  if (view === 'help') return html`<${Help} />`
  if (cluster.needsSignIn) return html`<${SignIn} />`
  if (!cluster.status) return html`<p class="quiet">${cluster.error || 'Loading…'}</p>`
  const first = cluster.keyspaces.find((k) => !k.name.startsWith('_'))?.name
  switch (view) {
    case 'keys':
      if (!name && !first) return html`<${Keyspaces} />`
      return html`<${Keys} keyspace=${name || first} id=${canonicalKeyID(segments.slice(1).join('/'))} />`
    case 'files':
      return html`<${Files} />`
    case 'locks':
      return html`<${Locks} />`
    case 'services':
      if (id) return html`<${InstancePage} key=${segments.join('/')} service=${name} node=${node} id=${id} />`
      return name ? html`<${Service} key=${name} name=${name} />` : html`<${Services} />`
    case 'nodes':
      return name ? html`<${Node} key=${name} name=${name} />` : html`<${Nodes} /><${Overlay} />`
  }
  return html`<${Problems} /><${Keyspaces} /><${Network} /><${Lag} />`
}

function App() {
  return html`<${Header} />
    <main id="main" tabindex="-1">
      ${cluster.error && cluster.status && html`<p class="stale" role="alert">Last updated ${duration(Date.now() - cluster.updatedAt)} ago: <${Message} value=${cluster.error} /></p>`}
      <${View} />
    </main>`
}

const root = /** @type {Element} */ (document.getElementById('app'))
const draw = () => render(html`<${App} />`, root)

/** Redeems the code of a sign-in link. The code is in the URL fragment, which browsers never send to a server. */
async function redeemSignInCode() {
  const [, code] = location.hash.match(/^#code=(\w+)$/) ?? []
  if (!code) return
  history.replaceState(null, '', location.pathname)
  cluster.signIn = await request('sign-in', { method: 'PUT', body: JSON.stringify({ code }) }).catch((err) => {
    cluster.error = messageOf(err)
    return null
  })
}

addEventListener('keydown', (e) => {
  const typing = e.target instanceof Element && e.target.closest('input, textarea, select, dialog')
  if (e.ctrlKey || e.metaKey || e.altKey || typing) return
  const view = views[Number(e.key) - 1]
  if (view) location.hash = view.hash
  else if (e.key === 'Escape' && location.hash.startsWith('#/keys/')) location.hash = location.hash.split('/').slice(0, 3).join('/')
  else if (e.key === '/') document.getElementById('filter')?.focus()
  else return
  e.preventDefault()
})

onChange(draw)
for (const event of ['hashchange', 'redraw', 'resize', 'theme']) addEventListener(event, draw)
draw()
await redeemSignInCode()
await pollCluster() // the catalog's poll needs the caller's permissions
pollForever(pollCatalog)
pollForever(pollCluster)
