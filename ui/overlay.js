// The hosts, networks and containers of "meshkv net", shown below the nodes.
import { useEffect, useState } from 'preact/hooks'
import { messageOf, path, request, stream } from './api.js'
import { showsServices } from './catalog.js'
import { cluster, isAlive } from './cluster.js'
import { Alert, dash, NodeLink, Section, State, Text } from './common.js'
import { html } from './html.js'
import { listOf } from './list.js'
import { decodeBase64, plural } from './text.js'

const keyspace = 'overlay'
const pollIntervalMs = 3000
const maxHosts = 1000
const maxContainers = 12 // in one row
const sharedNetwork = 'meshkv'

/** Decodes a host's record. Returns null for a value that is not one. @param {{key?: string, value?: string}} entry @returns {NetworkHost | null} */
function decodeHost(entry) {
  try {
    const h = JSON.parse(new TextDecoder().decode(decodeBase64(entry.value ?? '')))
    const problems = (h.problems ?? []).map(String)
    const failing = (/** @type {string} */ name) => problems.some((/** @type {string} */ p) => p.startsWith('runtime: ') || p.startsWith(`network ${name}: `))
    return entry.key !== `hosts/${h.name}` ? null : {
      name: `${h.name}`, range: `${h.network.range}`, subnet: `${h.subnet}`, underlay: `${h.underlay}`, mtu: `${h.mtu}`, runtime: `${h.runtime}`,
      problems,
      networks: [{ name: sharedNetwork, ready: true }, ...(h.named?.networks ?? [])].map((/** @type {any} */ n) => ({ name: `${n.name}`, ready: !!n.ready && !failing(n.name) })),
    }
  } catch {
    return null
  }
}

/**
 * Polls load while the keyspace exists, and starts again when key changes.
 * @template T @param {T} empty @param {string} key @param {(signal: AbortSignal) => Promise<T>} load
 */
function usePolled(empty, key, load) {
  const exists = cluster.keyspaces.some((k) => k.name === keyspace)
  const [state, setState] = useState({ ...empty, error: '' })
  useEffect(() => {
    if (!exists) return
    const abort = new AbortController()
    const refresh = async () => {
      try {
        setState({ ...await load(abort.signal), error: '' })
      } catch (err) {
        setState((old) => ({ ...old, error: messageOf(err) }))
      }
      if (!abort.signal.aborted) timer = setTimeout(refresh, pollIntervalMs)
    }
    let timer = setTimeout(refresh)
    return () => {
      abort.abort()
      clearTimeout(timer)
    }
  }, [exists, key])
  return exists ? state : { ...empty, error: '' }
}

/** @param {string} [name] selects one host */
export const useHosts = (name = '') => usePolled({ hosts: /** @type {NetworkHost[]} */ ([]) }, name, async (signal) => {
  const hosts = []
  for await (const entry of stream(`keys/${keyspace}?prefix=hosts/${encodeURIComponent(name)}&values&limit=${maxHosts}`, signal)) hosts.push(decodeHost(entry))
  return { hosts: hosts.filter((h) => h !== null).filter((h) => !name || h.name === name) }
})

/** Polls the names of the networks, and the containers. Either is null until it is known. */
const useNetworks = () => usePolled({ names: /** @type {string[] | null} */ (null), internal: /** @type {string[]} */ ([]), containers: /** @type {Instance[] | null} */ (null) }, '', async (signal) => {
  const prefix = 'network/named/'
  const keys = [sharedNetwork]
  for await (const entry of stream(`keys/${keyspace}?prefix=${prefix}&limit=${maxHosts}`, signal)) keys.push(`${entry.key}`.slice(prefix.length))
  const names = [...new Set(keys)].filter((key) => !key.endsWith('.internal'))
  const internal = names.filter((name) => keys.includes(`${name}.internal`))
  /** @type {Instance[] | null} */
  const instances = showsServices() ? (await request('instances?tag=container', { signal })).instances : null
  return { names, internal, containers: instances && instances.filter((i) => i.service.id.startsWith('meshkv-net:')) }
})

/** @param {NetworkHost} host */
function stateOf(host) {
  const status = cluster.memberByName.get(host.name)?.status ?? 'unknown'
  if (status !== 'alive') return html`<${State} level=${status === 'failed' ? 'bad' : 'warn'}>agent ${status}<//><small>keeps its subnet and routes</small>`
  if (host.problems.length) return html`<${State} level="warn">${plural(host.problems.length, 'problem')}<//>${host.problems.map((p) => html`<small><${Text} value=${p} /></small>`)}`
  return html`<${State} level="good">agent alive<//>`
}

/** The columns after the name. A node's page shows the same facts. @type {Column<NetworkHost>[]} */
export const hostColumns = [
  { title: 'Status', class: 'wide', cell: stateOf },
  { title: 'Subnet', cell: (h) => html`<span class="address"><${Text} value=${h.subnet} /></span>` },
  { title: 'Underlay address', cell: (h) => html`<span class="address"><${Text} value=${h.underlay} /></span>` },
  { title: 'Runtime', cell: (h) => h.runtime ? html`<${Text} value=${h.runtime} />` : dash },
  { title: 'MTU', class: 'number', cell: (h) => html`<${Text} value=${h.mtu} />` },
]

/** @type {ListSpec<NetworkHost>} */
const spec = {
  noun: 'hosts',
  prefix: 'host-',
  hint: 'Name, subnet or address',
  columns: [{ title: 'Host', cell: (h) => html`<${NodeLink} name=${h.name} />` }, ...hostColumns],
  statuses: ['unreachable', 'warning', 'healthy'],
  statusOf: (h) => !isAlive(h.name) ? 'unreachable' : h.problems.length ? 'warning' : 'healthy',
  textOf: (h) => `${h.name} ${h.subnet} ${h.underlay} ${h.runtime}`,
  rowKey: (h) => h.name,
}

/** @param {ContainerNetwork} network @param {Instance} instance */
const containerName = (network, { service }) => network.name === sharedNetwork ? service.name : service.name.slice(0, -`.${network.name}.${sharedNetwork}`.length)

/** @param {ContainerNetwork} network */
function containersOf(network) {
  if (!network.containers?.length) return network.containers ? html`<span class="quiet">none</span>` : dash
  const more = network.containers.length - maxContainers
  return html`${network.containers.slice(0, maxContainers).map((i) => html`<div key=${`${i.node.name} ${i.service.id}`}>
    <a href="#/services/${path(i.service.name)}"><${Text} value=${containerName(network, i)} /></a>${' '}
    <span class="quiet">on <${Text} value=${i.node.name} />, <${Text} value=${i.service.address ?? ''} /></span>${' '}
    ${i.status === 'critical' && html`<span class="badge warn">critical</span>`}
  </div>`)}${more > 0 && html`<small>and ${more} more; <code>meshkv net ls</code> lists them</small>`}`
}

/** @param {ContainerNetwork} n */
const networkStatus = (n) => n.removed ? 'removed' : n.ready < n.hosts ? 'incomplete' : 'ready'

/** @type {ListSpec<ContainerNetwork>} */
const networkSpec = {
  noun: 'networks',
  prefix: 'network-',
  hint: 'Network or container',
  columns: [
    { title: 'Network', cell: (n) => html`<${Text} value=${n.name} />` },
    { title: 'Kind', cell: (n) => n.name === sharedNetwork ? 'shared' : n.internal ? 'internal' : 'isolated' },
    { title: 'Status', cell: (n) => html`<${State} level=${networkStatus(n) === 'ready' ? 'good' : 'warn'}>${n.removed ? 'removed, but still' : 'ready'} on ${n.ready} of ${plural(n.hosts, 'host')}<//>` },
    { title: 'Containers', class: 'wide', cell: containersOf },
  ],
  statuses: ['incomplete', 'removed', 'ready'],
  statusOf: networkStatus,
  textOf: (n) => `${n.name} ${n.containers?.map((i) => `${i.service.name} ${i.service.address}`).join(' ') ?? ''}`,
  rowKey: (n) => n.name,
}

/** @param {{hosts: NetworkHost[]}} props */
function Networks({ hosts }) {
  const { names, internal, containers, error } = useNetworks()
  if (!names) return html`<${Alert} value=${error} />`
  const bound = hosts.flatMap((h) => h.networks.map((n) => ({ ...n, ready: n.ready && (isAlive(h.name) || !names.includes(n.name)) })))
  const networks = [...new Set([...names, ...bound.map((b) => b.name)])].map((name) => ({
    name, internal: internal.includes(name), removed: !names.includes(name), hosts: hosts.length, ready: bound.filter((b) => b.name === name && b.ready).length,
    containers: containers && containers.filter((i) => (i.service.meta?.network ?? sharedNetwork) === name),
  }))
  return html`<${Section} id="container-networks" title="Networks and containers" note=${plural(networks.length, 'network')}>
    <${Alert} value=${error} />
    ${listOf(networkSpec, networks).table}
    <p class="footnote">To give an application a network of its own, run <code>meshkv net create NAME</code>.</p>
  <//>`
}

export function Overlay() {
  const { hosts, error } = useHosts()
  if (!hosts.length) return null
  const count = hosts.length < maxHosts ? plural(hosts.length, 'host') : `the first ${maxHosts} hosts`
  return html`<${Section} id="overlay" title="Container network" note=${html`${count} in <${Text} value=${hosts[0].range} />`}>
    <${Alert} value=${error} />
    ${listOf(spec, hosts).table}
    <p class="footnote">To test the paths between hosts, run <code>sudo meshkv net status</code> on one of them.</p>
  <//><${Networks} hosts=${hosts} />`
}
