// Renders stored values as JSON, text or a hex dump.
import { useState } from 'preact/hooks'
import { Text } from './common.js'
import { html } from './html.js'
import { decodeBase64, decodeText, hexDump, size } from './text.js'

/** How many bytes of a text value and of a binary value are shown until the user asks for all. */
const textLimit = 16 << 10
const binaryLimit = 4 << 10

/** Indents JSON without parsing its numbers, which may exceed JavaScript's precision. @param {string} text */
export function indentJSON(text) {
  let out = ''
  let depth = 0
  for (const [token] of text.matchAll(/"(?:[^"\\]|\\.)*"|[{}[\],:]|[^\s{}[\],:"]+/g)) {
    const line = () => `\n${'  '.repeat(depth)}`
    if (token === '{' || token === '[') {
      depth++
      out += token + line()
    } else if (token === '}' || token === ']') {
      depth--
      out = /[{[]\n *$/.test(out) ? out.trimEnd() + token : out + line() + token
    } else {
      out += token === ',' ? token + line() : token === ':' ? ': ' : token
    }
  }
  return out
}

/** @param {string} text */
export function isJSONContainer(text) {
  if (!/^\s*[{[]/.test(text)) return false
  try {
    JSON.parse(text)
    return true
  } catch {
    return false
  }
}

/** @param {{value?: string}} props value is base64 */
export function Value({ value }) {
  const [showAll, setShowAll] = useState(false)
  const [raw, setRaw] = useState(false)
  const bytes = decodeBase64(value ?? '')
  if (!bytes.length) return html`<p class="quiet">Empty value</p>`
  const text = decodeText(bytes)
  const json = text !== null && isJSONContainer(text)
  const limit = text === null ? binaryLimit : textLimit
  const shown = text === null ? hexDump(bytes, showAll ? bytes.length : limit) : (json && !raw ? indentJSON(text) : text).slice(0, showAll ? undefined : limit)
  return html`<div class="value">
    <p class="quiet">${text === null ? 'binary' : json ? 'JSON' : 'text'}, ${size(bytes.length)}
      ${json && html` · <button class="plain" onClick=${() => setRaw(!raw)}>${raw ? 'show formatted' : 'show raw'}</button>`}
      ${bytes.length > limit && html` · <button class="plain" onClick=${() => setShowAll(!showAll)}>${showAll ? 'show less' : 'show all'}</button>`}
    </p>
    <pre tabindex="0" aria-label="Value">${text === null ? shown : html`<${Text} value=${shown} multiline />`}</pre>
  </div>`
}

/** A one-line preview of a value. @param {{entry: {type?: string, value?: string}}} props */
export function Preview({ entry }) {
  if (entry.type) return html`<i>${entry.type}</i>`
  const bytes = decodeBase64((entry.value ?? '').slice(0, 400))
  if (!bytes.length) return html`<i>empty</i>`
  const text = decodeText(bytes, true)
  return text === null ? html`<i>binary</i>` : html`<${Text} value=${[...text].slice(0, 120).join('')} />`
}
