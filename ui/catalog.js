// The summary of the service catalog, which the front page and the Services view share.
import { messageOf, request } from './api.js'
import { cluster, hasAnyPermission, hasPermission, notify } from './cluster.js'

const keyspace = '_services'
/** How long a service is reported after its last instance was deregistered. */
const vanishedRetentionMs = 10 * 60_000

export const catalog = {
  /** The services that the caller may read, or null if the catalog has not been queried. @type {ServiceSummary[] | null} */
  services: null,
  /** When each service was first missing from an answer. The catalog itself forgets a service with its last instance. @type {Map<string, number>} */
  vanished: new Map(),
  /** Why the last poll failed; empty if it succeeded. */
  error: '',
}

/** Reports whether the caller may read at least one service. */
export const mayReadServices = () => hasAnyPermission('read', keyspace)

/**
 * Reports whether views other than Services query the catalog. A query makes the node replicate the catalog permanently, even if
 * --keyspaces omits it, so these views need an existing replica. The node's status hides the replica from a caller that may read
 * only some services, so such a caller always queries.
 */
export const showsServices = () => hasPermission('read', keyspace) ? !!cluster.status?.keyspaces.some((k) => k.name === keyspace) : mayReadServices()

/** @param {ServiceSummary[]} services @param {number} now */
function recordVanished(services, now) {
  const present = new Set(services.map((s) => s.name.toLowerCase()))
  for (const { name } of catalog.services ?? []) if (!present.has(name.toLowerCase())) catalog.vanished.set(name, now)
  for (const [name, since] of catalog.vanished) {
    const key = name.toLowerCase()
    if (present.has(key) || now - since > vanishedRetentionMs || !hasPermission('read', keyspace, `${key}/`)) catalog.vanished.delete(name)
  }
}

/** Polls the catalog once. */
export async function pollCatalog() {
  // A request without permission would add a denial to the audit log.
  if (!(location.hash.startsWith('#/services') ? mayReadServices() : showsServices())) {
    Object.assign(catalog, { services: null, vanished: new Map(), error: '' })
    return
  }
  try {
    const { services } = await request('services')
    recordVanished(services, Date.now())
    Object.assign(catalog, { services, error: '' })
  } catch (err) {
    catalog.error = messageOf(err)
  }
  notify()
}
