// Formatting and decoding of numbers, times and stored bytes.

/** @param {number} n */
export const count = (n) => Math.round(n).toLocaleString('en')

/** @param {number} n bytes */
export function size(n) {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB']
  let i = 0
  for (; n >= 1024 && i < units.length - 1; i++) n /= 1024
  return `${i && n < 10 ? n.toFixed(1) : Math.round(n)} ${units[i]}`
}

/** @param {number} n milliseconds */
export function duration(n) {
  if (n < 0.95) return n ? `${Math.max(n, 0.1).toFixed(1)} ms` : '0'
  if (n < 1000) return `${n < 10 ? n.toFixed(1).replace('.0', '') : Math.round(n)} ms`
  const s = n / 1000
  if (s < 60) return `${s < 10 ? s.toFixed(1).replace('.0', '') : Math.round(s)} s`
  if (s < 3600) return `${Math.floor(s / 60)} min`
  if (s < 48 * 3600) return `${Math.floor(s / 3600)} h`
  return `${Math.floor(s / 86400)} days`
}

/** Formats the time since a node's timestamp. The result is never negative, even if the node's clock is ahead. @param {string | undefined} time @param {number} now */
export const age = (time, now) => time ? duration(Math.max(now - Date.parse(time), 1)) : ''

/** @param {string | undefined} time @param {number} now */
export const ago = (time, now) => time ? `${age(time, now)} ago` : ''

/** Compares names in natural order, so that host-2 precedes host-10. */
export const compareNames = new Intl.Collator('en', { numeric: true }).compare

/** Formats a count with its noun: "1 key", "2 keys". @param {number} n @param {string} noun */
export const plural = (n, noun) => `${count(n)} ${noun}${n === 1 ? '' : 's'}`

/** @param {string} text */
export function decodeBase64(text) {
  const raw = atob(text)
  return Uint8Array.from(raw, (c) => c.charCodeAt(0))
}

/** Decodes UTF-8, or returns null if the bytes look binary. If truncated is set, the last character may be incomplete. @param {Uint8Array} bytes @param {boolean} [truncated] */
export function decodeText(bytes, truncated) {
  let text
  try {
    text = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes, { stream: truncated })
  } catch {
    return null
  }
  let controls = 0
  for (const c of text.slice(0, 4096)) if (c < ' ' && !'\t\n\r\x1b'.includes(c)) controls++
  return controls > Math.min(text.length, 4096) / 8 ? null : text
}

// Characters that have no glyph, change the text direction, or look like an ordinary space.
const invisible = /[\p{Cc}\p{Cf}\p{Co}\p{Cn}\p{Zl}\p{Zp}\u00a0\u2000-\u200a\u202f\u205f\u3000\u115f\u1160\u3164\uffa0\ufeff]/u

/**
 * Splits text into ordinary runs and escapes for invisible characters. If multiline is set, line breaks and tabs are not escaped.
 * @param {string} text @param {boolean} [multiline]
 * @returns {{text: string, escaped: boolean}[]}
 */
export function escapeInvisible(text, multiline) {
  /** @type {{text: string, escaped: boolean}[]} */
  const parts = []
  let plain = ''
  for (const c of text) {
    if (!invisible.test(c) || multiline && (c === '\n' || c === '\t')) {
      plain += c
      continue
    }
    if (plain) parts.push({ text: plain, escaped: false })
    plain = ''
    parts.push({ text: escapeOf(c), escaped: true })
  }
  if (plain) parts.push({ text: plain, escaped: false })
  return parts
}

/** @type {Record<string, string>} */
const shortEscapes = { '\n': '\\n', '\t': '\\t', '\r': '\\r', '\0': '\\0', '\x1b': 'ESC' }

/** @param {string} c */
const escapeOf = (c) => shortEscapes[c] ?? `U+${/** @type {number} */ (c.codePointAt(0)).toString(16).toUpperCase().padStart(4, '0')}`

const lineEnd = /\r\n|\r|\n/g

/**
 * Restores the original line endings of an edited text, because a textarea normalizes them to LF. New and changed lines get the first line's ending.
 * @param {string} old @param {string} text
 */
export function restoreLineEndings(old, text) {
  const ends = old.match(lineEnd) ?? []
  const [before, lines] = [old.split(lineEnd), text.split(lineEnd)]
  const shorter = Math.min(before.length, lines.length)
  let head = 0 // head and tail count the unchanged lines at the start and at the end
  while (head < shorter && before[head] === lines[head]) head++
  let tail = 0
  while (tail < shorter - head && before.at(-1 - tail) === lines.at(-1 - tail)) tail++
  return lines.map((line, i) => {
    const left = lines.length - 1 - i
    if (!left) return line
    return line + ((left <= tail ? ends.at(-left) : i < head ? ends[i] : undefined) ?? ends[0] ?? '\n')
  }).join('')
}

/** Formats the first limit bytes as offsets, hex and ASCII. @param {Uint8Array} bytes @param {number} limit */
export function hexDump(bytes, limit) {
  const lines = []
  for (let at = 0; at < Math.min(bytes.length, limit); at += 16) {
    const row = [...bytes.subarray(at, Math.min(at + 16, limit))]
    const hex = row.map((b) => b.toString(16).padStart(2, '0')).join(' ')
    lines.push(`${at.toString(16).padStart(6, '0')}  ${hex.padEnd(47)}  ${row.map((b) => b > 32 && b < 127 ? String.fromCharCode(b) : '.').join('')}`)
  }
  return lines.join('\n')
}

/** Decodes percent escapes in a URL fragment. A malformed escape stays as it was typed. @param {string} text */
export function decodePercent(text) {
  try {
    return decodeURIComponent(text)
  } catch {
    return text
  }
}

/**
 * Returns the ID under which lists have the key in a URL. A user who types the URL leaves characters such as slashes unescaped.
 * @param {string} typed
 */
export function canonicalKeyID(typed) {
  try {
    return encodeURIComponent(decodeURIComponent(typed.replace(/%(?![0-9a-f]{2})/gi, '%25')))
  } catch {
    return typed // the key is not UTF-8, so its link has escaped every byte
  }
}
