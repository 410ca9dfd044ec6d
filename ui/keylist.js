// A live list of keys: an initial listing, kept up to date by a watch.
import { APIError, messageOf, path, request, stream } from './api.js'
import { decodeBase64 } from './text.js'

const utf8 = new TextEncoder()
/** How many keys are listed at first, and added by each "Show more". */
const pageSize = 200
const conflictPollIntervalMs = 3000
/** The maximum number of requests for finding the folders after the last listed key. */
const maxFolderRequests = 30

/** Returns the percent-encoded key, which is unique even if the key is not UTF-8. @param {{key?: string, key_b64?: string}} e */
const idOf = (e) => e.key !== undefined ? encodeURIComponent(e.key) : [...decodeBase64(e.key_b64 ?? '')].map((b) => `%${b.toString(16).padStart(2, '0').toUpperCase()}`).join('')

/** Formats a binary key, with \xNN for bytes outside printable ASCII. @param {Uint8Array} bytes */
const escapeBytes = (bytes) => [...bytes].map((b) => b > 31 && b < 127 ? String.fromCharCode(b) : `\\x${b.toString(16).padStart(2, '0')}`).join('')

/** @param {Entry} entry @param {number} changedAt @returns {KeyRow} */
function rowOf(entry, changedAt) {
  const bytes = entry.key !== undefined ? utf8.encode(entry.key) : decodeBase64(entry.key_b64 ?? '')
  return { id: idOf(entry), text: entry.key ?? escapeBytes(bytes), bytes, entry, changedAt }
}

/** @param {Uint8Array} a @param {Uint8Array} b */
function compareBytes(a, b) {
  for (let i = 0; i < a.length && i < b.length; i++) if (a[i] !== b[i]) return a[i] - b[i]
  return a.length - b.length
}

/** @param {number} ms */
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms))

/** The first keys with a prefix, in byte order. A KeyList calls onChange after each change, until it is closed. */
export class KeyList {
  /**
   * @param {string} keyspace @param {string} prefix
   * @param {'eventual' | 'strong' | 'local'} mode "local" lists the node's replica of a strong keyspace once, which needs no quorum
   * @param {() => void} onChange
   */
  constructor(keyspace, prefix, mode, onChange) {
    this.keyspace = keyspace
    this.prefix = prefix
    /** The prefix up to its last slash: the folder at the root of the tree. */
    this.root = prefix.slice(0, prefix.lastIndexOf('/') + 1)
    this.mode = mode
    this.onChange = onChange
    /** @type {KeyRow[]} */
    this.rows = []
    this.limit = pageSize
    /** Whether more keys follow the last row. */
    this.truncated = false
    /** The folders directly below the root that have keys after the last row. @type {string[]} */
    this.laterFolders = []
    /** The number of concurrent values besides the visible one, by row ID. Keys without any are absent. @type {Map<string, number>} */
    this.conflicts = new Map()
    /** @type {'loading' | 'live' | 'stale'} */
    this.state = 'loading'
    this.error = ''
    this.closed = new AbortController()
    /** Resolves when the most recently queued listing has finished. It never rejects. @type {Promise<void>} */
    this.lastListing = Promise.resolve()
    /** How many listings are queued or running. */
    this.pendingListings = 0
    /** Changes that arrived during a listing. @type {KeyChange[]} */
    this.buffered = []
    if (mode === 'local') this.reloadAndReport()
    else this.watch()
    if (mode === 'eventual') this.pollConflicts()
  }

  close() {
    this.closed.abort()
  }

  /** Streams the entries with the prefix. @param {string} query @returns {AsyncGenerator<Entry>} */
  entries(query) {
    return stream(`keys/${path(this.keyspace)}?prefix=${encodeURIComponent(this.prefix)}&${query}${this.mode === 'local' ? '&consistency=local' : ''}`, this.closed.signal)
  }

  /** Watches the prefix, reconnecting with exponential backoff until the list is closed or the node rejects the request. */
  async watch() {
    const url = `watch/${path(this.keyspace)}?updates-only&prefix=${encodeURIComponent(this.prefix)}`
    for (let backoff = 500; !this.closed.signal.aborted; backoff = Math.min(backoff * 2, 8000)) {
      // A watch occupies one of the few connections per host that all tabs share, so a hidden tab closes it.
      if (document.hidden) await new Promise((resolve) => document.addEventListener('visibilitychange', resolve, { once: true }))
      const hidden = new AbortController()
      const hide = () => hidden.abort()
      document.addEventListener('visibilitychange', hide, { once: true })
      try {
        for await (const event of stream(url, AbortSignal.any([this.closed.signal, hidden.signal]))) {
          if (event.type === 'synced') {
            await this.reload() // meanwhile, changes queue up in the stream
            backoff = 500
          } else if (event.type === 'put' || event.type === 'delete') {
            this.apply(event)
          }
        }
        this.error = 'the node closed the watch'
      } catch (err) {
        if (this.closed.signal.aborted) return
        if (hidden.signal.aborted) {
          this.state = 'loading'
          continue
        }
        this.error = messageOf(err)
        if (err instanceof APIError && err.status >= 400 && err.status < 500) {
          this.state = 'stale'
          return this.onChange()
        }
      } finally {
        document.removeEventListener('visibilitychange', hide)
      }
      this.state = 'stale'
      this.onChange()
      await sleep(backoff)
    }
  }

  /** Keeps the conflict marks current. This needs polling, because watch events do not include concurrent values. */
  async pollConflicts() {
    for (await sleep(conflictPollIntervalMs); !this.closed.signal.aborted; await sleep(conflictPollIntervalMs)) {
      if (document.hidden || this.state !== 'live') continue
      try {
        this.setConflicts(await Array.fromAsync(this.entries(`siblings&limit=${this.limit}`)))
        this.onChange()
      } catch { /* The watch reports connection errors. */ }
    }
  }

  /** @param {Entry[]} entries */
  setConflicts(entries) {
    this.conflicts = new Map(entries.flatMap((e) => e.siblings?.length ? [[idOf(e), e.siblings.length]] : []))
  }

  /** Queues a new listing. Changes are buffered until all listings finish, so that an older listing cannot overwrite them. */
  reload() {
    this.pendingListings++
    const done = this.lastListing.then(() => this.load()).finally(() => {
      if (--this.pendingListings === 0 && !this.closed.signal.aborted) this.buffered.splice(0).forEach((c) => this.apply(c))
    })
    this.lastListing = done.catch(() => {})
    return done
  }

  /** Like reload, but stores a failure in this.error instead of throwing it. */
  async reloadAndReport() {
    await this.reload().catch((err) => { this.error = messageOf(err) })
    this.onChange()
  }

  async load() {
    const entries = await Array.fromAsync(this.entries(`values=true&siblings&limit=${this.limit + 1}`))
    this.truncated = entries.length > this.limit
    this.rows = entries.slice(0, this.limit).map((e) => rowOf(e, 0))
    this.setConflicts(entries)
    this.state = this.mode === 'local' ? 'stale' : 'live'
    this.error = ''
    this.onChange()
    this.laterFolders = this.truncated ? await this.findFolders(entries[this.limit - 1]) : []
    this.onChange()
  }

  /**
   * Finds the folders after an entry, skipping over their contents, so that one large folder does not hide the others.
   * @param {Entry} last
   */
  async findFolders(last) {
    /** Returns the entry's folder directly below the root, or "" if it has none. @param {Entry} e */
    const folderOf = (e) => e.key?.slice(0, e.key.indexOf('/', this.root.length) + 1) ?? ''
    /** @type {Set<string>} */
    const folders = new Set()
    for (let i = 0; i < maxFolderRequests; i++) {
      // No UTF-8 key contains the byte FF, so this position follows all the text keys in the folder.
      const after = folderOf(last) ? `${encodeURIComponent(folderOf(last))}%FF` : idOf(last)
      const entries = await Array.fromAsync(this.entries(`limit=${pageSize}&after=${after}`))
      for (const folder of entries.map(folderOf)) if (folder) folders.add(folder)
      if (entries.length < pageSize) break
      last = entries[pageSize - 1]
    }
    return [...folders]
  }

  /** @param {KeyChange} change */
  apply(change) {
    if (this.pendingListings) return void this.buffered.push(change)
    const row = rowOf(change.entry, Date.now())
    let index = this.rows.findIndex((r) => compareBytes(r.bytes, row.bytes) >= 0)
    if (index < 0) index = this.rows.length
    const listed = this.rows[index]?.id === row.id
    if (change.type === 'delete') {
      if (listed) this.rows.splice(index, 1)
      if (this.truncated && this.rows.length < this.limit / 2) this.reload().catch(() => {}) // the watch reports connection errors
    } else if (index === this.rows.length && this.truncated) {
      return // the key follows the listed range
    } else {
      this.rows.splice(index, listed ? 1 : 0, row)
    }
    if (this.rows.length > this.limit) {
      this.rows.length = this.limit
      this.truncated = true
    }
    this.onChange()
  }

  showMore() {
    this.limit += pageSize
    return this.reloadAndReport()
  }
}

/** Reads a key with its concurrent values, or returns null if it does not exist. @param {string} keyspace @param {string} id @param {boolean} local @returns {Promise<Entry | null>} */
export const readKey = (keyspace, id, local) => request(`kv/${path(keyspace)}/${id}?siblings${local ? '&consistency=local' : ''}`).catch((err) => {
  if (err instanceof APIError && err.code === 'not_found') return null
  throw err
})
