// Test harness: real agents, a headless browser, and checks that apply to every view.
import assert from 'node:assert/strict'
import { spawn, execFileSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { chromium } from 'playwright-core'

const binary = process.env.MESHKV ?? new URL('../../bin/meshkv', import.meta.url).pathname

/** The timeout of each step. It is generous because test machines may be overloaded. */
export const timeoutMs = 60_000

export class Node {
  /** @param {string} name @param {string[]} flags */
  constructor(name, ...flags) {
    this.name = name
    this.dir = mkdtempSync(join(tmpdir(), 'meshkv-ui-'))
    this.args = ['agent', '-o', 'json', '--name', name, '--data-dir', this.dir, '--bind', '127.0.0.1:0', '--http', '127.0.0.1:0', '--log-level', 'error', ...flags]
    this.mesh = this.api = ''
    /** @type {import('node:child_process').ChildProcess | null} */
    this.process = null
    /** @type {import('node:child_process').ChildProcess[]} */
    this.clients = []
  }

  async start() {
    const p = spawn(binary, this.args, { stdio: ['ignore', 'pipe', 'inherit'] })
    this.process = p
    for await (const line of createInterface({ input: p.stdout })) {
      const at = JSON.parse(line)
      Object.assign(this, { mesh: at.mesh, api: at.api })
      return this
    }
    throw new Error(`${this.name} did not start`)
  }

  /** @param {string[]} args */
  run(...args) {
    return execFileSync(binary, [...args, '--addr', `http://${this.api}`, '--timeout', '30s'], { encoding: 'utf8' })
  }

  /** Starts a command that runs until the node stops. @param {string[]} args */
  spawn(...args) {
    const p = spawn(binary, [...args, '--addr', `http://${this.api}`], { stdio: 'ignore' })
    this.clients.push(p)
    return p
  }

  /** Runs a command over the node's Unix socket, which grants all permissions. @param {string[]} args */
  runAsAdmin(...args) {
    return execFileSync(binary, [...args, '--addr', `unix://${this.dir}/meshkv.sock`, '--timeout', '30s'], { encoding: 'utf8' })
  }

  /** Sends an API request that must succeed, and returns its JSON response. @param {string} method @param {string} path relative to /v1/ @param {any} [body] */
  async send(method, path, body) {
    const response = await fetch(`http://${this.api}/v1/${path}`, { method, body })
    assert.ok(response.ok, `${path}: ${response.status} ${await response.clone().text()}`)
    return response.json()
  }

  stop() {
    for (const p of [...this.clients, this.process]) p?.kill('SIGKILL')
    rmSync(this.dir, { recursive: true, force: true, maxRetries: 5 })
  }
}

/** Polls f until it returns a truthy value, and returns that value. @param {() => Promise<unknown>} f */
export async function waitUntil(f, what = String(f)) {
  for (const end = Date.now() + timeoutMs; Date.now() < end;) {
    const got = await f().catch(() => null)
    if (got) return got
    await new Promise((done) => setTimeout(done, 100))
  }
  throw new Error(`timed out waiting for ${what}`)
}

/** Starts headless Chromium with its background networking disabled. @param {string[]} flags */
export const launchBrowser = (...flags) => chromium.launch({
  executablePath: process.env.CHROMIUM ?? '/usr/bin/chromium',
  args: ['--disable-gpu', '--disable-quic', '--no-first-run', '--disable-background-networking', '--disable-component-update', '--disable-sync', ...flags],
})

/** Console errors and violations that the checks below have found. A test ends by asserting that there are none. @type {string[]} */
export const failures = []

/**
 * Opens a page in a new browser context and records its console errors in failures.
 * With MESHKV_UI_FROM_DISK=1, the page loads this directory's files instead of the embedded ones, which saves rebuilding meshkv.
 * @param {import('playwright-core').Browser} browser @param {import('playwright-core').BrowserContextOptions} [options]
 * @param {(message: import('playwright-core').ConsoleMessage) => boolean} [isExpected]
 */
export async function openPage(browser, options, isExpected) {
  const context = await browser.newContext(options)
  context.setDefaultTimeout(timeoutMs)
  if (process.env.MESHKV_UI_FROM_DISK) {
    await context.route(/\/ui\/[\w-]+\.(js|css)$/, (route) => route.fulfill({ path: new URL(`../${route.request().url().split('/').pop()}`, import.meta.url).pathname }))
  }
  const page = await context.newPage()
  page.on('console', (m) => { if ((m.type() === 'error' || m.type() === 'warning') && !isExpected?.(m)) failures.push(`${m.type()}: ${m.text()} ${m.location().url}`) })
  page.on('pageerror', (err) => failures.push(String(err)))
  page.on('dialog', (d) => failures.push(`a script in a stored value ran: ${d.message()}`))
  return page
}

const axe = readFileSync(new URL('../node_modules/axe-core/axe.min.js', import.meta.url), 'utf8')

/** Runs axe in the light and dark themes. @param {import('playwright-core').Page} page @param {string} name */
export async function checkAccessibility(page, name) {
  if (!await page.evaluate(() => 'axe' in globalThis)) await page.evaluate(axe)
  for (const colorScheme of /** @type {const} */ (['dark', 'light'])) {
    await page.emulateMedia({ colorScheme, reducedMotion: 'reduce' })
    const { violations } = await page.evaluate(() => /** @type {any} */ (globalThis).axe.run({ resultTypes: ['violations'] }))
    for (const v of violations) failures.push(`${name}, ${colorScheme}: ${v.help}: ${v.nodes.slice(0, 3).map((/** @type {any} */ n) => n.html).join(' ')}`)
  }
}

/**
 * Checks that no text extends horizontally beyond the window, its panel or its table cell.
 * One-line value previews are exempt, because they end in an ellipsis by design.
 * @param {import('playwright-core').Page} page @param {string} name
 */
export async function checkNothingCutOff(page, name) {
  const cutOff = await page.evaluate(() => {
    const found = document.documentElement.scrollWidth > innerWidth ? ['the page'] : []
    const walker = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT)
    const range = document.createRange()
    while (walker.nextNode()) {
      const parent = walker.currentNode.parentElement
      if (!parent?.checkVisibility() || parent.closest('.preview, .hidden, .skip') || !walker.currentNode.textContent?.trim()) continue
      range.selectNode(walker.currentNode)
      const text = range.getBoundingClientRect()
      const boxes = ['html', '.panel', 'td, th'].flatMap((selector) => parent.closest(selector)?.getBoundingClientRect() ?? [])
      if (text.width && boxes.some((box) => text.left < box.left - 1 || text.right > box.right + 1)) found.push(JSON.stringify(walker.currentNode.textContent))
    }
    return found
  })
  if (cutOff.length) failures.push(`${name}: cut off: ${cutOff.slice(0, 5).join(', ')}`)
}

const startTime = Date.now()

/** Logs a completed step with the elapsed time. @param {string} step */
export const logStep = (step) => console.log(`${((Date.now() - startTime) / 1000).toFixed(1).padStart(5)} s  ${step}`)
