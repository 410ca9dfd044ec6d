// Takes the README's picture of the web UI, from seven real agents: node ui/test/screenshot.js
// It needs bin/meshkv, Chromium, pngquant and "npm ci --prefix ui".
import { execFileSync } from 'node:child_process'
import { launchBrowser, Node, openPage, waitUntil } from './harness.js'

const picture = new URL('../../docs/images/ui-overview.png', import.meta.url).pathname
const servers = ['server-1', 'server-2', 'server-3']
/** The services of the other nodes. */
const workers = { 'web-1': ['web', 'api'], 'web-2': ['web', 'api'], 'db-1': ['db', 'cache'], 'jobs-1': ['mailer'] }

/** @type {Node[]} */
const nodes = []
const browser = await launchBrowser()
try {
  for (const [i, name] of [...servers, ...Object.keys(workers)].entries()) {
    const role = servers.includes(name) ? ['--server', '--bootstrap-servers', servers.join()] : []
    nodes.push(new Node(name, '--cluster', 'production', ...role, ...i ? ['--join', nodes[0].mesh] : []))
    await nodes[i].start()
  }
  const [first] = nodes
  await waitUntil(async () => first.run('keyspace', 'create', 'locks', '--mode', 'strong'), 'a strong keyspace')
  nodes.at(-1).spawn('lock', 'locks/nightly-backup')
  for (const node of nodes) {
    for (const service of workers[node.name] ?? []) {
      await node.send('PUT', `local/services/${service}`, '{"port":8080,"checks":[{"ttl":"1h"}]}')
      const result = service === 'mailer' ? { status: 'critical', output: 'the SMTP server refuses connections' } : { status: 'passing' }
      await node.send('POST', `local/checks/service:${service}`, JSON.stringify(result))
      for (const [key, value] of Object.entries({ 'log-level': 'info', timeout: '30s', workers: '8' })) await node.send('PUT', `kv/config/${service}/${key}`, value)
    }
  }
  await waitUntil(async () => (await first.send('GET', 'status')).failure_tolerance === 1, 'three healthy voters')

  const page = await openPage(browser, { viewport: { width: 1100, height: 900 }, colorScheme: 'light' })
  await page.goto(`http://${first.api}/ui/`)
  // Keep writing until the nodes have measured their round-trip times, and the page has a write rate.
  for (let i = 0; i < 300; i++) {
    await nodes[i % nodes.length].send('PUT', `kv/routes/10.42.${i % 200}.0`, nodes[i % nodes.length].name)
    await page.waitForTimeout(100)
  }
  const { y } = await page.getByRole('heading', { name: 'Replication lag' }).boundingBox()
  await page.screenshot({ path: picture, fullPage: true, clip: { x: 0, y: 0, width: 1100, height: y - 8 } })
  execFileSync('pngquant', ['--force', '--nofs', '--strip', '--output', picture, picture])
} finally {
  await browser.close()
  nodes.forEach((n) => n.stop())
}
