// Tests the web UI's interactions against real agents: failing services, browsing and editing keys, releasing a lock, and signing in.
import assert from 'node:assert/strict'
import { checkAccessibility, checkNothingCutOff, failures, launchBrowser, logStep, Node, openPage, waitUntil } from './harness.js'

/** Values that are hard to display safely, by percent-encoded key. @type {Record<string, string | Uint8Array>} */
const odd = {
  '%3Cimg%20src%3Dx%20onerror%3D%22document.title%3D1%22%3E': '<img src=x onerror="document.title=2"><script>document.title=3</script>',
  'mark%E2%80%AEtxt.exe': 'right to left \u202eand bell \u0007',
  '%FF%FE': Uint8Array.from({ length: 4000 }, (_, i) => i * 7),
  'large': 'x'.repeat(65_536),
}

/** Browsers log a 404 when the UI reads a key that was just deleted. @param {import('playwright-core').ConsoleMessage} m */
const isNotFound = (m) => m.text().includes('404 (Not Found)')
/** Browsers log the 401 with which a secured node rejects a caller. @param {import('playwright-core').ConsoleMessage} m */
const isUnauthorized = (m) => m.text().includes('401')

/** @type {Node[]} */
const nodes = []
/** @param {Node} n */
const add = (n) => {
  nodes.push(n)
  return n.start()
}
process.on('SIGTERM', () => {
  nodes.forEach((n) => n.stop())
  process.exit(1)
})
const browser = await launchBrowser()
try {
  const one = await add(new Node('host-1', '--server', '--bootstrap-servers', 'host-1'))
  const [two, secured] = await Promise.all([add(new Node('host-2', '--join', one.mesh)), add(new Node('safe-1', '--init', '--server', '--bootstrap-servers', 'safe-1'))])
  for (const [key, body] of Object.entries(odd)) await one.send('PUT', `kv/odd/${key}`, body)
  await one.send('PUT', 'kv/constructor/key', 'this keyspace is named after a property of Object.prototype')
  await waitUntil(async () => one.run('keyspace', 'create', 'jobs', '--mode', 'strong', '--voters', '1'), 'a strong keyspace')
  const sessions = [await one.send('POST', 'session/jobs', '{"ttl":"1h"}'), await one.send('POST', 'session/jobs', '{"ttl":"1h"}')]
  await one.send('POST', 'lock/jobs/backup', JSON.stringify({ session: sessions[0].id, value: 'worker-1' }))
  fetch(`http://${one.api}/v1/lock/jobs/backup`, { method: 'POST', body: JSON.stringify({ session: sessions[1].id, value: 'worker-2', wait: '1h' }) }).catch(() => {})
  logStep('two nodes with data, and a secured one')

  const page = await openPage(browser, {}, isNotFound)
  await page.goto(`http://${one.api}/`)
  await page.getByRole('heading', { name: 'No problems found' }).waitFor()
  await page.getByRole('link', { name: '2 of 2 alive' }).waitFor()
  await page.locator('#network tbody tr').nth(1).waitFor()
  assert.equal(await page.locator('.graph g').count(), 2)
  await page.locator('#keyspaces').getByText('1 of 1').waitFor()
  logStep('the cluster')

  const service = '<img src=x>#?'
  await two.send('PUT', 'local/services/a%2Fb', JSON.stringify({ name: service, checks: [{ id: 'ttl', ttl: '1h', status: 'passing' }] }))
  const allClear = page.getByText('1 of 1 service with a passing instance')
  const noPassing = page.getByText(`Service ${service} has no passing instance`)
  await allClear.waitFor()
  for (const status of ['warning', 'critical']) {
    await two.send('POST', 'local/checks/ttl', '{"status":"passing"}')
    await allClear.waitFor()
    const start = Date.now()
    await two.send('POST', 'local/checks/ttl', JSON.stringify({ status }))
    await noPassing.waitFor()
    logStep(`a service became ${status} at another node, and was on the front page after ${Date.now() - start} ms`)
  }
  await page.getByRole('link', { name: '1 problem' }).waitFor()

  const selective = await add(new Node('host-3', '--join', one.mesh, '--keyspaces', 'odd'))
  const visitor = await openPage(browser)
  await visitor.goto(`http://${selective.api}/ui/`)
  await visitor.getByText('this node does not replicate the service catalog').waitFor()
  await visitor.goto(`http://${selective.api}/ui/#/nodes/host-2`)
  await visitor.locator('#links').waitFor()
  const { keyspaces } = await selective.send('GET', 'status')
  assert.ok(!keyspaces.some((/** @type {KeyspaceStatus} */ k) => k.name === '_services'), 'opening the UI made the node replicate the catalog')
  await visitor.keyboard.press('5')
  await visitor.getByText('0 of 1 passing').waitFor()
  await visitor.keyboard.press('1')
  await visitor.getByText(`Service ${service} has no passing instance`).waitFor()
  await visitor.close()
  logStep('only the Services view makes a node replicate the catalog')

  await noPassing.getByRole('link').click()
  await page.getByRole('link', { name: 'a/b' }).click()
  await page.getByRole('heading', { name: `Services / ${service} / a/b` }).waitFor()
  await page.locator('#checks').getByText('critical').waitFor()
  await two.send('DELETE', 'local/services/a%2Fb')
  await page.getByText('No such instance is registered at host-2').waitFor()
  await page.keyboard.press('1')
  await page.getByText(`Service ${service} has no instances left`).waitFor()
  await page.getByRole('button', { name: 'Dismiss' }).click()
  await page.getByRole('heading', { name: 'No problems found' }).waitFor()
  logStep('a service that loses its last instance is a problem until it is dismissed')

  await page.keyboard.press('2')
  await page.getByLabel('Keyspace', { exact: true }).selectOption('odd')
  await page.getByText('4 keys, live').waitFor()
  for (const key of Object.keys(odd)) {
    await page.locator(`.keys a[href$="${key}"]`).click()
    await page.locator(`.keys a[href$="${key}"][aria-current]`).waitFor() // until then, the previous key's value is shown
    await page.locator('.detail pre').waitFor()
    assert.equal(await page.locator('.detail :is(img, script)').count(), 0)
    await checkNothingCutOff(page, key)
    if (key.startsWith('mark')) assert.deepEqual(await page.locator('.detail :is(h2, pre) .escaped').allTextContents(), ['U+202E', 'U+202E', 'U+0007'])
  }
  assert.equal(await page.title(), 'meshkv')
  await checkAccessibility(page, 'Keys')
  const put = Date.now()
  await two.send('PUT', 'kv/odd/change', 'seen\r\nby all')
  await page.locator('.keys').getByText('seen').waitFor()
  logStep(`keys; a change at another node was seen after ${Date.now() - put} ms`)

  await page.locator('.keys').getByText('seen').click()
  await page.getByRole('button', { name: 'Edit…' }).click()
  await page.getByLabel('Value', { exact: true }).last().fill('seen\nand changed\nby all')
  await page.getByRole('button', { name: 'Save', exact: true }).click()
  await page.locator('.keys').getByText('and changed').waitFor()
  assert.equal(await (await fetch(`http://${one.api}/v1/kv/odd/change`)).text(), 'seen\r\nand changed\r\nby all', 'editing must preserve line endings')

  await page.getByRole('button', { name: 'New key…' }).click()
  await page.getByLabel('Key in odd').fill('made here')
  await page.getByLabel('Value', { exact: true }).last().fill('by hand')
  await checkAccessibility(page, 'the key dialog')
  await page.getByRole('button', { name: 'Save', exact: true }).click()
  await page.locator('.keys').getByText('made here').click()
  await page.getByRole('button', { name: 'Delete…' }).click()
  await page.getByRole('button', { name: 'Delete', exact: true }).click()
  await page.locator('.keys').getByText('made here').waitFor({ state: 'detached' })
  logStep('a key was put and deleted')

  /** @param {boolean} hidden */
  const hide = (hidden) => page.evaluate((value) => {
    Object.defineProperty(document, 'hidden', { value, configurable: true })
    document.dispatchEvent(new Event('visibilitychange'))
  }, hidden)
  await hide(true)
  await waitUntil(async () => /^meshkv_api_watches\{transport="http"\} 0$/m.test(await (await fetch(`http://${one.api}/metrics`)).text()), 'the hidden tab to close its watch')
  await two.send('PUT', 'kv/odd/later', 'meanwhile')
  await hide(false)
  await page.locator('.keys').getByText('meanwhile').waitFor()
  logStep('a hidden tab catches up when it is shown')

  await page.goto(`http://${one.api}/ui/#/locks`)
  await page.getByText('worker-1').waitFor()
  await page.getByText('worker-2').waitFor()
  await page.getByRole('button', { name: 'Release…' }).click()
  await checkAccessibility(page, 'the release dialog')
  await page.getByRole('button', { name: 'Revoke session' }).click()
  await page.getByRole('cell', { name: 'worker-2', exact: true }).waitFor()
  assert.equal((await one.send('GET', 'lock/jobs/backup')).holders[0].session, sessions[1].id)
  logStep('releasing a lock passes it to the waiter')

  for (let i = 0; i < 250; i++) await one.send('PUT', `kv/tree/big/${i}`, 'v')
  await one.send('PUT', 'kv/tree/small/nested/leaf', 'found')
  await page.goto(`http://${one.api}/ui/#/keys/tree`)
  await page.getByRole('button', { name: 'big/ 200+ keys', expanded: false }).click()
  await page.locator('.keys a').nth(199).waitFor()
  await page.getByRole('button', { name: 'small/' }).click()
  await page.getByRole('button', { name: 'nested/ 1 key', expanded: true }).waitFor()
  await page.getByRole('link', { name: 'leaf found' }).waitFor()
  await page.getByRole('button', { name: 'Parent folder' }).click()
  await page.getByRole('button', { name: 'big/' }).waitFor()
  logStep('a large folder does not hide the folders after it')

  await one.send('PUT', 'kv/typed/db/host:5432', 'primary')
  await one.send('PUT', 'kv/typed/db/host:5432', 'primary')
  await page.goto(`http://${one.api}/ui/#/keys/typed/db/host:5432`)
  await page.getByRole('article', { name: 'Key' }).getByText('primary').first().waitFor()
  await page.goto(`http://${one.api}/ui/#/keys/typed`)
  await page.getByText('primary (unchanged)').waitFor()
  assert.equal(await page.locator('.diff del').count(), 0)
  logStep('a typed URL finds its key, and a rewrite with the same value has no diff')

  await page.close()

  const admin = await openPage(browser, {}, isUnauthorized)
  await admin.goto(`http://${secured.api}/ui/`)
  await admin.getByRole('heading', { name: 'Sign in' }).waitFor()
  await checkAccessibility(admin, 'Sign in')
  const link = secured.runAsAdmin('ui', '-o', 'raw').trim()
  await admin.goto('about:blank')
  await admin.goto(link)
  await admin.getByRole('link', { name: '1 of 1 alive' }).waitFor()
  assert.ok(!admin.url().includes('code'), 'the sign-in code is still in the URL')
  const second = await openPage(browser, {}, isUnauthorized)
  await second.goto(link)
  await second.getByRole('heading', { name: 'Sign in' }).waitFor()
  logStep('a link signs in once')

  await waitUntil(async () => secured.runAsAdmin('keyspace', 'create', 'jobs', '--mode', 'strong', '--voters', '1'), 'a secured strong keyspace')
  secured.runAsAdmin('token', 'local', '--write', 'jobs')
  const session = await secured.send('POST', 'session/jobs', '{"ttl":"1h"}')
  await secured.send('POST', 'lock/jobs/backup', JSON.stringify({ session: session.id }))
  await admin.keyboard.press('3')
  await admin.getByRole('row', { name: /^backup \S+ local / }).waitFor()
  await admin.getByText('meshkv locks release jobs/NAME').waitFor()
  assert.equal(await admin.getByRole('button', { name: 'Release…' }).count(), 0, 'the API does not let a signed-in browser revoke sessions')
  logStep("a secured cluster shows the holder's client")

  for (const name of ['db', 'web']) secured.runAsAdmin('service', 'register', name, '--port', '80', '--check-ttl', '1h')
  const limited = await openPage(browser)
  await limited.goto(`http://${secured.api}/ui/`)
  await limited.getByText('Services are checked only with read permission').waitFor()
  secured.runAsAdmin('token', 'local', '--read', '_services/web/')
  await limited.reload()
  await limited.getByText('Service web has no passing instance').waitFor()
  await limited.getByRole('heading', { name: '1 problem' }).waitFor()
  logStep('a client sees the problems of only the services that it may read')

  const serverless = await openPage(browser)
  await serverless.goto(`http://${two.api}/ui/`)
  await serverless.getByRole('row', { name: /^jobs healthy/ }).waitFor()
  one.process?.kill('SIGSTOP')
  await serverless.getByRole('row', { name: /^jobs no quorum/ }).waitFor()
  await serverless.keyboard.press('3')
  await serverless.getByText('reaches no quorum of the keyspace').waitFor()
  logStep('a node that reaches no server reports the lost quorum, and sends no request that must fail')
} finally {
  await browser.close()
  nodes.forEach((n) => n.stop())
}
assert.deepEqual(failures, [])
