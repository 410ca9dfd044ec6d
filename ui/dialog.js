// Confirmation dialogs for changes.
import { useEffect, useRef, useState } from 'preact/hooks'
import { messageOf, path, request } from './api.js'
import { Message, Text } from './common.js'
import { html } from './html.js'
import { restoreLineEndings } from './text.js'

/**
 * A modal dialog that runs action when the user confirms. If the action fails, the dialog stays open and shows the error.
 * @param {{title: string, button: string, danger?: boolean, action: () => Promise<unknown>, close: () => void, children?: any}} props
 */
export function Confirm({ title, button, danger, action, close, children }) {
  const dialog = useRef(/** @type {HTMLDialogElement | null} */ (null))
  const [error, setError] = useState('')
  const [busy, setBusy] = useState(false)
  useEffect(() => dialog.current?.showModal(), [])
  const submit = async (/** @type {Event} */ e) => {
    e.preventDefault()
    setBusy(true)
    try {
      await action()
      close()
    } catch (err) {
      setError(messageOf(err))
      setBusy(false)
    }
  }
  return html`<dialog ref=${dialog} onClose=${close} aria-labelledby="dialog-title">
    <form onSubmit=${submit}>
      <h2 id="dialog-title">${title}</h2>
      ${children}
      ${error && html`<p class="error" role="alert"><${Message} value=${error} /></p>`}
      <p class="actions"><button type="button" onClick=${() => dialog.current?.close()}>Cancel</button><button class=${danger ? 'danger' : 'primary'} disabled=${busy}>${button}</button></p>
    </form>
  </dialog>`
}

/** @param {{keyspace: string, id: string, text: string, close: () => void}} props */
export const Delete = ({ keyspace, id, text, close }) => html`<${Confirm} title="Delete this key?" button="Delete" danger close=${close}
    action=${() => request(`kv/${path(keyspace)}/${id}`, { method: 'DELETE', seconds: 15 })}>
  <p><b><${Text} value=${text} /></b> will be deleted from ${keyspace} on all nodes.</p>
<//>`

/** Edits the key with the given id, or creates a key if there is no id. @param {{keyspace: string, id?: string, text?: string, value?: string, close: () => void}} props */
export function Put({ keyspace, id, text, value, close }) {
  const [key, setKey] = useState('')
  const [body, setBody] = useState(value ?? '')
  const save = () => request(`kv/${path(keyspace)}/${id ?? encodeURIComponent(key)}`, { method: 'PUT', body: new Blob([restoreLineEndings(value ?? '', body)]), seconds: 15 })
  return html`<${Confirm} title=${id ? 'Edit value' : 'New key'} button="Save" close=${close} action=${save}>
    ${id ? html`<p>Saving replaces the value of <b><${Text} value=${text ?? ''} /></b> in ${keyspace} on all nodes.</p>`
      : html`<label>Key in ${keyspace}<input required maxlength="1024" value=${key} onInput=${(/** @type {any} */ e) => setKey(e.target.value)} spellcheck="false" autocomplete="off" /></label>`}
    <label>Value<textarea rows="8" value=${body} onInput=${(/** @type {any} */ e) => setBody(e.target.value)} spellcheck="false"></textarea></label>
  <//>`
}
