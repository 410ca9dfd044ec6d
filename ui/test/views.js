// Checks every view, in both themes and at desktop and phone width, for console errors, axe violations and cut-off text.
// It covers a healthy cluster, a warning, causes with their symptoms, the minority side of a partition, and 1,000 nodes with 10,000 service instances.
// SCREENSHOTS=DIR saves a picture of each view.
import assert from 'node:assert/strict'
import { mkdirSync, writeFileSync } from 'node:fs'
import { checkAccessibility, checkNothingCutOff, failures, launchBrowser, logStep, Node, openPage, waitUntil } from './harness.js'

/** @typedef {import('playwright-core').Page} Page */

const viewports = { desktop: { width: 1280, height: 800 }, phone: { width: 360, height: 740 } }
const names = ['host-1', 'host-2', 'host-3']
const longKey = 'services/payments/eu-west-1/a-long-key-name-that-does-not-fit-on-one-line-of-a-phone'

/** @type {Node[]} */
const nodes = []
process.on('SIGTERM', () => {
  nodes.forEach((n) => n.stop())
  process.exit(1)
})
const browser = await launchBrowser()

/** Adds a concurrent value to the key "db/primary" in the node's responses. The API's own tests cover real conflicts. @param {Page} page */
const mockConflict = (page) => page.route(/\/v1\/(keys|kv)\/config.*siblings/, async (route) => {
  const response = await route.fetch()
  const sibling = { value: btoa('10.0.0.7'), version: '1-1', origin: 'host-2', modified: new Date().toISOString() }
  const entries = (await response.text()).split('\n').filter(Boolean).map((line) => JSON.parse(line))
  await route.fulfill({ response, body: entries.map((e) => `${JSON.stringify(e.key === 'db/primary' ? { ...e, siblings: [sibling] } : e)}\n`).join('') })
})

const problem = { code: 'no_udp', cause: 'UDP does not pass. TCP does: the link is up', fix: "open the port; then: run 'meshkv doctor'" }

/** Adds a problem to the status of host-3. @param {Page} page */
const mockProblem = (page) => page.route('**/v1/status?member=host-3*', async (route) => {
  await route.fulfill({ json: { ...await (await route.fetch()).json(), problems: [problem] } })
})

/**
 * Changes the status of each node. Raft reports host-3 as a missing voter.
 * @param {(status: any) => void} change @param {string} [memberStatus] of host-3
 * @returns {(page: Page) => Promise<void>}
 */
const mockFault = (change, memberStatus = 'alive') => async (page) => {
  await page.route('**/v1/status*', async (route) => {
    const status = await (await route.fetch()).json()
    status.health?.problems.push({ kind: 'voter', servers: ['host-3'], problem: 'server host-3 is a missing voter', action: "run 'meshkv decommission host-3'" })
    change(status)
    await route.fulfill({ json: status })
  })
  await page.route('**/v1/members*', async (route) => {
    const { members } = await (await route.fetch()).json()
    members[2].status = memberStatus
    await route.fulfill({ json: { members } })
  })
}

/** Checks that only one card mentions host-3, and that its text matches. @param {RegExp} text @returns {(page: Page) => Promise<void>} */
const expectOneCard = (text) => async (page) => {
  const cards = page.locator('#problems li', { has: page.locator('b, .symptom', { hasText: 'host-3' }) })
  await waitUntil(async () => await cards.count() === 1 && text.test(await cards.innerText()), `one card that matches ${text}`)
}

/**
 * Adds 997 members with long names to the node's responses. One in 13 has failed, one is relayed, and some run another version.
 * The catalog has 10,000 instances of "api", and 300 other services, of which one in 10 is critical.
 * @param {Page} page
 */
async function mockLargeCluster(page) {
  const status = await nodes[0].send('GET', 'status')
  const { members } = await nodes[0].send('GET', 'members')
  for (let i = 4; i <= 1000; i++) {
    members.push({ name: `ip-10-0-12-${i}.eu-west-1.internal`, addr: `[2001:db8:0:12::${i}]:7950`, status: i % 13 ? 'alive' : 'failed', zone: `zone-${i % 3 + 1}`, roles: [], rtt_ms: i * 7 % 90 + 0.4 })
  }
  Object.assign(members[3], { connection: 'relay', via: ['host-2'] })
  const instances = Array.from({ length: 10_000 }, (_, i) => {
    const member = members[i % members.length]
    const health = member.status === 'alive' ? 'passing' : 'critical'
    const checks = [{ id: 'serfHealth', name: 'Membership', type: 'membership', status: health }]
    return { service: { name: 'api', id: `api-${i}`, port: 8000 + i }, node: { name: member.name, address: '192.0.2.1', checks }, status: health, checks: [] }
  })
  const services = Array.from({ length: 300 }, (_, i) => ({ name: `job-${i}`, tags: [], passing: i % 10 ? 1 : 0, warning: 0, critical: i % 10 ? 0 : 1 }))
  await page.route('**/v1/members*', (route) => route.fulfill({ json: { members } }))
  await page.route('**/v1/status?member=ip-*', (route) => route.fulfill({ json: route.request().url().includes('0.eu-west') ? { ...status, version: 'v0.2.1-0.20261225210942-e942e4d3aa7b' } : status }))
  await page.route('**/v1/services', (route) => route.fulfill({ json: { services } }))
  await page.route('**/v1/services/api', (route) => route.fulfill({ json: { index: 1, instances } }))
  await page.route('**/v1/services/api?index=*', () => {}) // nothing changes, so the query blocks
}

/**
 * Opens each view and checks it at both widths.
 * @param {string} scenario @param {Record<string, (page: Page) => Promise<unknown>>} views waits for the expected content, by URL fragment
 * @param {(page: Page) => Promise<unknown>} [mock]
 * @param {(message: import('playwright-core').ConsoleMessage) => boolean} [isExpected]
 */
async function checkViews(scenario, views, mock, isExpected) {
  const page = await openPage(browser, {}, isExpected)
  await mock?.(page)
  for (const [fragment, expectContent] of Object.entries(views)) {
    await page.setViewportSize(viewports.desktop)
    await page.goto(`http://${nodes[0].api}/ui/#/${fragment}`)
    await expectContent(page)
    for (const [device, viewport] of Object.entries(viewports)) {
      const name = `${scenario}-${fragment.replace(/\W+/g, '-') || 'cluster'}-${device}`
      await page.setViewportSize(viewport)
      await checkAccessibility(page, name)
      await checkNothingCutOff(page, name)
      if (process.env.SCREENSHOTS) await page.screenshot({ path: `${process.env.SCREENSHOTS}/${name}.png`, fullPage: true })
    }
  }
  page.removeAllListeners('console') // the page keeps polling, and without the mocks its requests for mocked members fail
  await page.unrouteAll({ behavior: 'ignoreErrors' })
  await page.context().close()
  logStep(scenario)
}

/** Waits for a table row whose text matches. @param {Page} page @param {RegExp} name */
const row = (page, name) => page.getByRole('row', { name }).first().waitFor()

/** Makes two pushes to three hosts. The second works at web-1, fails at web-2, and misses web-3. @param {Node} node */
async function publishFiles(node) {
  const checks = { 'web-1': 'true', 'web-2': '! grep -q 2 site.conf || { echo "<b>unknown directive"; false; }', 'web-3': 'true' }
  const syncs = Object.entries(checks).map(([host, check]) => node.spawn('files', 'sync', 'sites/nginx', `${node.dir}/${host}`, '--host', host, '--check', check))
  mkdirSync(`${node.dir}/site`)
  writeFileSync(`${node.dir}/site/site.conf`, '1')
  node.run('files', 'push', `${node.dir}/site`, 'sites/nginx')
  await waitUntil(async () => node.run('files', 'status', 'sites/nginx').match(/\w{8} +ok/g)?.length === 3, 'three hosts')
  syncs[2].kill('SIGKILL')
  writeFileSync(`${node.dir}/site/site.conf`, '2')
  node.run('files', 'push', `${node.dir}/site`, 'sites/nginx', '--wait', '0')
}

try {
  for (const [i, name] of names.entries()) {
    const join = i ? ['--join', nodes[0].mesh] : []
    nodes.push(new Node(name, '--cluster', 'production', '--zone', `zone-${i + 1}`, '--server', '--bootstrap-servers', names.join(), ...join))
    await nodes[i].start()
  }
  const [node, ...majority] = nodes
  await waitUntil(async () => node.run('keyspace', 'create', 'jobs', '--mode', 'strong'), 'a strong keyspace')
  for (const key of ['config/db/primary', 'config/db/replica', `config/${longKey}`, 'config/motd', 'jobs/queue/1']) await node.send('PUT', `kv/${key}`, '10.0.0.5')
  for (const port of [80, 8080]) await node.send('PUT', 'kv/config/motd', JSON.stringify({ host: 'web.eu-west-1.internal', root: '/srv/www/site', port, tls: true }))
  await node.send('PUT', 'local/services/db', '{"port":5432,"tags":["primary"]}')
  await majority[0].send('PUT', 'local/services/web-2', '{"name":"web","port":8080,"tags":["<b>blue</b>"]}')
  await majority[1].send('PUT', 'local/services/web-3', '{"name":"web","port":8080,"meta":{"version":"<i>2</i>"},"checks":[{"ttl":"1h"}]}')
  await majority[1].send('POST', 'local/checks/service:web-3', '{"status":"critical","output":"the database is unreachable\\n<img src=x>"}')
  const host = { name: 'host-1', network: { range: '10.42.0.0/16' }, subnet: '10.42.0.0/24', underlay: '192.0.2.1', mtu: 1450, runtime: 'docker', problems: ['<b>DNS</b>'], named: { networks: [{ name: 'shop', ready: true }] } }
  await node.send('PUT', 'kv/overlay/network/named/shop', '{}')
  for (const key of ['back', 'back.internal']) await node.send('PUT', `kv/overlay/network/named/${key}`, '{}')
  await node.send('PUT', 'local/services/meshkv-net:shop-db-1.shop.meshkv', '{"name":"shop-db-1.shop.meshkv","address":"10.48.0.2","tags":["container"],"meta":{"network":"shop"}}')
  await node.send('PUT', 'kv/overlay/hosts/host-1', JSON.stringify(host))
  const session = await node.send('POST', 'session/jobs', '{"ttl":"1h"}')
  await node.send('POST', 'lock/jobs/nightly-backup', JSON.stringify({ session: session.id, value: 'worker-1' }))
  const holder = await waitUntil(async () => (await node.send('GET', 'lock/jobs/nightly-backup')).holders.find((/** @type {Holder} */ h) => h.host && h.since), "the holder's host")
  await waitUntil(async () => (await node.send('GET', 'status')).failure_tolerance === 1, 'three healthy voters')
  await publishFiles(node)
  const { version } = await node.send('GET', 'status')

  await checkViews('healthy', {
    '': async (page) => {
      await page.getByRole('banner').getByText('production').waitFor()
      await page.getByRole('banner').getByText(version).waitFor()
      await row(page, /^config in sync eventual 3 alive/)
      await row(page, /^jobs healthy strong 3 of 3 voters host-\d 1 server/)
    },
    'nodes': async (page) => {
      await row(page, /^host-2 .* 127\.0\.0\.1:\d+ server zone-2 \S+ [\d.]+ (s|min) [\d.]+ MiB [\d.]+ \w+ [\d.]+ \w+$/)
      await row(page, /^host-1 1 problem <b>DNS<\/b> 10\.42\.0\.0\/24 192\.0\.2\.1 docker 1450$/)
      await row(page, /^shop isolated ready on 1 of 1 host shop-db-1 on host-1 ?, 10\.48\.0\.2$/)
      await row(page, /^back internal ready on 0 of 1 host/)
    },
    'keys/config': async (page) => {
      await page.getByRole('button', { name: 'db/ 1 conflict 2 keys' }).waitFor()
      await page.getByRole('link', { name: 'primary conflict' }).waitFor()
      const change = page.locator('.history > li').filter({ hasText: 'motd' }).first()
      await change.waitFor()
      assert.deepEqual(await change.locator('.diff').first().locator('del, ins').allTextContents(), ['  "port": 80,', '  "port": 8080,'])
      await change.getByText(/^Undo th/).click()
      await change.getByText(/^meshkv undo config\/.* --since 20\S+Z@\S+ --until 20\S+Z --node host-1$/).waitFor()
    },
    'keys/config/db%2Fprimary': (page) => page.getByRole('heading', { name: '1 concurrent value' }).waitFor(),
    'locks': (page) => row(page, new RegExp(`^nightly-backup ${/** @type {Holder} */ (holder).host} – [\\d.]+ (ms|s|min) worker-1`)),
    'services': (page) => row(page, /^web 1 of 2 passing .*<b>blue<\/b>/),
    'services/web/host-3/web-3': async (page) => {
      await page.locator('#checks pre').getByText('the database is unreachable <img src=x>').waitFor()
      assert.equal(await page.locator('main img').count(), 0)
      await page.getByText('version=<i>2</i>').waitFor()
      await page.getByText('Direct.').waitFor()
    },
    'nodes/host-3': async (page) => {
      await row(page, /^web-3 critical web /)
      await row(page, /^jobs strong, (leader|follower)/)
      await row(page, /^host-1 /)
      await page.getByText('The node is alive.').waitFor()
    },
    'nodes/host-1': (page) => page.locator('#overlay').getByText('10.42.0.0/24').waitFor(),
    'services/web': (page) => row(page, /^web-3 critical host-3 127\.0\.0\.1:8080 .*the database is unreachable/),
    'files': async (page) => {
      await page.getByText(/^1 of 3 hosts on the current push/).waitFor()
      await row(page, /^web-2 \w{8} failed push \w{8}: the check failed: exit code 1: <b>unknown directive/)
      await row(page, /^web-3 \w{8} unreachable/)
      await row(page, /^web-1 \w{8} ok/)
    },
    'help': async (page) => {
      await page.getByText('Fencing token').waitFor()
      await page.locator('a[href$="/docs/README.md"]').waitFor()
    },
  }, mockConflict)

  await checkViews('problem', {
    '': async (page) => {
      await page.locator('.problems b').getByText(problem.cause, { exact: true }).waitFor()
      await page.locator('.problems .fix').getByText('open the port; then: run meshkv doctor', { exact: true }).waitFor()
    },
    'nodes': async (page) => {
      await row(page, /^host-3 1 warning/)
      await page.getByRole('link', { name: 'host-3' }).click()
      await page.getByText(problem.cause, { exact: true }).waitFor()
      await page.getByText('open the port; then: run meshkv doctor', { exact: true }).waitFor()
    },
    'services/web/host-3/web-3': (page) => page.getByText(problem.cause, { exact: true }).waitFor(),
  }, mockProblem)

  await checkViews('stopped', { '': expectOneCard(/host-3 is unreachable.*Symptom: server host-3 is a missing voter.*decommission.*Symptom: seed host-3/s) }, mockFault((status) => {
    if (status.name === 'host-2') status.problems.push({ code: 'seed', subject: nodes[2].mesh, cause: 'seed host-3: nothing listens there' })
  }, 'failed'))

  await checkViews('clock', { '': expectOneCard(/^(?!.*(force-leave|decommission)).*refuses host-3.*Symptom: host-3 is unreachable.*Symptom: server host-3/s) }, mockFault((status) => {
    if (status.name !== 'host-3') status.problems.push({ code: 'clock', nodes: [status.name, 'host-3'], cause: `${status.name} refuses host-3, whose clock is ahead`, fix: 'correct it' })
  }, 'failed'))

  await checkViews('disk', { '': expectOneCard(/^(?!.*differs).*the disk of host-3 has only.*Symptom: host-3 is out of sync/s) }, mockFault((status) => {
    const peer = status.name === 'host-3' ? 'host-1' : 'host-3'
    status.keyspaces.find((/** @type {KeyspaceStatus} */ k) => k.name === 'config').divergences = [{ peer }]
    status.problems.push({ code: 'diverged', subject: 'config', cause: `keyspace config: ${status.name} differs from ${peer}` })
    if (status.name !== 'host-3') return
    status.storage.lag_seconds = 60
    status.problems.push({ code: 'disk_full', cause: 'the disk of this node has only 0 MiB left', fix: 'free some disk space' })
  }))

  await checkViews('large', {
    '': async (page) => {
      await page.getByText('Showing 16 of 1,000 nodes').first().waitFor()
      await page.getByRole('link', { name: '25 more services' }).waitFor()
      // A slow machine can add problems, such as a status request that timed out.
      const { title, entries } = await page.locator('#problems').evaluate((s) => ({ title: s.querySelector('h2')?.textContent, entries: s.querySelectorAll('li').length }))
      assert.equal(title, `${entries + 24} problems`, 'the entry for 25 more services must count as 25 problems')
    },
    'nodes': async (page) => {
      await row(page, /^ip-10-0-12-13\.\S+ failed/)
      await page.getByRole('button', { name: 'alive 924' }).click()
      await page.getByRole('button', { name: 'Next' }).click()
      await page.getByText('26–50 of 924').waitFor()
      await row(page, /^ip-10-0-12-40\..* v0\.2\.1-e942e4d differs/)
      await page.getByRole('link', { name: 'ip-10-0-12-40.' }).click()
      await page.goBack()
      await page.getByText('26–50 of 924').waitFor()
      await page.getByRole('button', { name: 'failed 76' }).click()
      await page.getByLabel('Filter nodes').fill('zone-2')
      await page.getByText('1–25 of 26').waitFor()
    },
    'nodes/ip-10-0-12-4.eu-west-1.internal': (page) => page.getByText('Relayed by host-2').waitFor(),
    'services?status=critical': (page) => page.getByText('1–25 of 30').waitFor(),
    'services/api': async (page) => {
      await page.getByText('1–25 of 10,000').waitFor()
      const start = Date.now()
      await page.getByLabel('Filter instances').fill('api-9999')
      await row(page, /^api-9999 passing/)
      logStep(`filtering 10,000 instances took ${Date.now() - start} ms`)
      await page.getByLabel('Filter instances').fill('')
      await page.getByRole('button', { name: 'critical 760' }).click()
      await page.getByText('1–25 of 760').waitFor()
    },
  }, mockLargeCluster)

  /** Cuts off the serving node while its page is open. As in a partition, requests to its peers then time out. @param {Page} page */
  const partition = async (page) => {
    await page.goto(`http://${node.api}/ui/#/nodes`)
    for (const n of majority) await row(page, new RegExp(`^${n.name} .* MiB`))
    for (const n of majority) n.process?.kill('SIGSTOP')
    await waitUntil(async () => {
      const status = await node.send('GET', 'status')
      return status.members.failed === 2 && status.failure_tolerance < 0
    }, 'the node to detect the partition')
  }
  /** A request that is in flight when its member fails gets status 503. @param {import('playwright-core').ConsoleMessage} m */
  const isRelayFailure = (m) => m.text().includes('503') && m.location().url.includes('?member=')
  await checkViews('partitioned', {
    '': async (page) => {
      await page.getByText('host-2 and host-3 are unreachable from host-1').waitFor()
      assert.match(await page.locator('#problems li').first().innerText(), /host-1 reaches 0 of 2 other members/)
      for (const fix of await page.locator('#problems .fix', { hasText: /meshkv (recover|force-leave|decommission)/ }).allInnerTexts()) {
        assert.match(fix, /check from the other side.*meshkv (recover|force-leave|decommission)/is)
      }
      await row(page, /^config 2 nodes unreachable/)
      await row(page, /^jobs no quorum strong 1 of 3 voters/)
      assert.equal(await page.locator('#keyspaces .state.good').count(), 0, 'a keyspace is green during a partition')
      await row(page, /^host-2 stale /)
    },
    'nodes': (page) => row(page, /^host-2 failed stale figures from .* last seen .* MiB/),
    'nodes/host-2': async (page) => {
      await page.getByText('host-1 gets no response from this node.').waitFor()
      await page.locator('#links').getByText('stale').waitFor()
      await row(page, /^web-2 \w+ stale/)
    },
    'services': (page) => row(page, /^db 1 of 1 passing stale/),
    'services/web/host-3/web-3': (page) => page.locator('#checks li', { hasText: 'the database is unreachable' }).getByText('stale').waitFor(),
    'keys/config': (page) => page.getByText('4 keys, live').waitFor(),
    'keys/jobs/queue%2F1': async (page) => {
      await page.getByText('this value may be stale').waitFor()
      await page.locator('.detail pre').getByText('10.0.0.5').waitFor()
    },
    'locks': (page) => page.getByText('reaches no quorum of the keyspace').waitFor(),
    'help': (page) => page.getByText('Fencing token').waitFor(),
  }, partition, isRelayFailure)
} finally {
  await browser.close()
  nodes.forEach((n) => n.stop())
}
assert.deepEqual(failures, [])
