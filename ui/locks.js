// The Locks view: the locks, elections and lease sessions of strong keyspaces.
import { useEffect, useState } from 'preact/hooks'
import { messageOf, path, request } from './api.js'
import { cluster, hasPermission, quorumLost } from './cluster.js'
import { dash, Message, Section, State, Table, Text } from './common.js'
import { Confirm } from './dialog.js'
import { html } from './html.js'
import { age, decodeBase64, plural } from './text.js'

const pollIntervalMs = 2000
const maxKeyspaces = 20
/** How many of a lock's waiters, or of a session's keys, are listed. */
const maxListed = 10

/** @param {string} keyspace @returns {Promise<LockListing>} */
async function fetchListing(keyspace) {
  const empty = { keyspace, locks: [], moreLocks: false, sessions: [], totalSessions: 0 }
  if (quorumLost(keyspace)) return { ...empty, error: 'Locks cannot be listed, because this node reaches no quorum of the keyspace.' }
  try {
    const [{ locks, after }, { sessions, total }] = await Promise.all([request(`lock/${path(keyspace)}`), request(`session/${path(keyspace)}`)])
    return { keyspace, locks, moreLocks: after !== undefined, sessions, totalSessions: total, error: '' }
  } catch (err) {
    return { ...empty, error: messageOf(err) }
  }
}

/** @param {string | undefined} value */
const optional = (value) => value ? html`<${Text} value=${value} />` : dash

/** Returns the label that a holder or waiter attached to its request. @param {Holder | undefined} h */
const valueOf = (h) => h?.value ?? new TextDecoder().decode(decodeBase64(h?.value_b64 ?? ''))

/** Renders the first maxListed items, and counts the rest. @param {string[] | undefined} items */
const shortList = (items) => items?.length
  ? html`${items.slice(0, maxListed).map((item) => html`<div><${Text} value=${item} /></div>`)}${items.length > maxListed && html`<div class="quiet">and ${items.length - maxListed} more</div>`}` : dash

/** The columns that identify the owner of a lock or session. Older nodes and clients do not report them. @template T @param {(row: T) => Owner | undefined} ownerOf @returns {Column<T>[]} */
const ownerColumns = (ownerOf) => [
  { title: 'Host', cell: (row) => ownerOf(row)?.host ? html`${optional(ownerOf(row)?.host)}${ownerOf(row)?.process && html`<small>${optional(ownerOf(row)?.process)}</small>`}` : dash },
  { title: 'Client', cell: (row) => optional(ownerOf(row)?.client) },
  { title: 'Age', cell: (row) => age(ownerOf(row)?.since, Date.now()) || dash },
]

/** @type {Column<LockRow>[]} */
const lockColumns = [
  { title: 'Lock or election', cell: ({ lock, holder }) => html`<${Text} value=${lock.name} />
    ${holder && holder.mode !== 'exclusive' && html` <span class="badge">${holder.mode}</span>`}
    ${holder?.delayed && html` <span class="badge warn" title="The session has expired. The lock stays blocked until its lock delay ends.">lock delay</span>`}` },
  ...ownerColumns((/** @type {LockRow} */ row) => row.holder),
  { title: 'Value', cell: (row) => optional(valueOf(row.holder)) },
  { title: 'Session', cell: (row) => row.holder?.session ?? dash },
  { title: 'Fencing token', cell: (row) => row.holder?.token ?? dash },
  { title: 'Waiting, in order', class: 'wide', cell: ({ lock, holder }) => holder === lock.holders[0]
    ? shortList(lock.waiting.map((w) => [`session ${w.session}`, w.host, valueOf(w)].filter(Boolean).join(' · '))) : dash },
]

/** @type {Column<Session>[]} */
const sessionColumns = [
  { title: 'Session', cell: (s) => `Session ${s.id}` },
  ...ownerColumns((/** @type {Session} */ s) => s),
  { title: 'TTL', cell: (s) => s.ttl ?? dash },
  { title: 'Expires in', cell: (s) => s.left ?? dash },
  { title: 'Attached keys', class: 'wide', cell: (s) => shortList(s.keys) },
]

/** Releases a lock by revoking the holder's session, so that the holder notices at its next keep-alive. @param {{keyspace: string, name: string, holder: Holder, close: () => void}} props */
const Release = ({ keyspace, name, holder, close }) => html`<${Confirm} title="Release this lock?" button="Revoke session" danger close=${close}
    action=${() => request(`session/${path(keyspace, holder.session)}`, { method: 'DELETE', seconds: 15 })}>
  <p>To release <b><${Text} value=${name} /></b>, meshkv revokes session ${holder.session}${holder.host && html` of <${Text} value=${holder.host} />`}.
    ${' '}This also releases the session's other locks and pool allocations, and deletes its attached keys. The holder may keep working until it notices.</p>
<//>`

/** @param {{listing: LockListing}} props */
function Keyspace({ listing: { keyspace, locks, moreLocks, sessions, totalSessions, error } }) {
  const [releasing, setReleasing] = useState(/** @type {LockRow | null} */ (null))
  const rows = locks.flatMap((lock) => /** @type {LockRow[]} */ (lock.holders.length ? lock.holders.map((holder) => ({ lock, holder })) : [{ lock }]))
  /** @type {Column<LockRow>} */
  const actions = { title: 'Action', cell: (row) => row.holder && !row.holder.delayed ? html`<button class="plain" onClick=${() => setReleasing(row)}>Release…</button>` : dash }
  // The API restricts a browser that used a sign-in link to reads and single-key writes, whatever its permissions.
  const canRelease = hasPermission('write', keyspace) && !cluster.signIn?.signed_in
  const columns = canRelease ? [...lockColumns, actions] : lockColumns
  return html`<${Section} id="locks-${keyspace}" title=${keyspace} note=${!error && `${moreLocks ? 'first ' : ''}${plural(locks.length, 'lock')}, ${plural(totalSessions, 'session')}`}>
    ${error && html`<p><${State} level="bad"><${Message} value=${error} /><//></p>`}
    <div class="stack">
      ${rows.length > 0 && html`<${Table} label="Locks in ${keyspace}" columns=${columns} rows=${rows} rowKey=${(/** @type {LockRow} */ r) => `${r.lock.name} ${r.holder?.token}`} />`}
      ${sessions.length > 0 && html`<${Table} label="Sessions in ${keyspace}" columns=${sessionColumns} rows=${sessions} rowKey=${(/** @type {Session} */ s) => s.id} />`}
    </div>
    ${!canRelease && rows.length > 0 && html`<p class="footnote">To release a stuck lock, run <code>meshkv locks release ${keyspace}/NAME</code>.</p>`}
    ${releasing && html`<${Release} keyspace=${keyspace} name=${releasing.lock.name} holder=${releasing.holder} close=${() => setReleasing(null)} />`}
  <//>`
}

export function Locks() {
  const [listings, setListings] = useState(/** @type {LockListing[] | null} */ (null))
  const strong = cluster.keyspaces.filter((k) => k.mode === 'strong' && !k.name.startsWith('_')).map((k) => k.name)
  const names = strong.slice(0, maxKeyspaces)
  useEffect(() => {
    let canceled = false
    let timer = 0
    const poll = async () => {
      if (!document.hidden) {
        const fetched = await Promise.all(names.map(fetchListing))
        if (!canceled) setListings(fetched)
      }
      if (!canceled) timer = setTimeout(poll, pollIntervalMs)
    }
    poll()
    return () => {
      canceled = true
      clearTimeout(timer)
    }
  }, [names.join()])
  if (!names.length) return html`<${Section} id="locks" title="Locks"><p class="quiet">Locks and sessions require a strong keyspace. Create one with <code>meshkv keyspace create NAME --mode strong</code>.</p><//>`
  if (!listings) return html`<p class="quiet">Loading…</p>`
  return html`${listings.map((listing) => html`<${Keyspace} key=${listing.keyspace} listing=${listing} />`)}
    ${strong.length > names.length && html`<p class="quiet">Showing ${names.length} of ${strong.length} strong keyspaces. <code>meshkv locks ls</code> lists all locks.</p>`}`
}
