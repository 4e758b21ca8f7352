import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { StreamView } from '../../../src/base/api/json/stream-view.ts'
import { programVersion } from '../../../src/base/lib/version.ts'
import { connect } from '../../../src/client/client.ts'
import { ByteBar } from '../../../src/tools/cli/backup/byte-bar.ts'
import { Nodes } from '../../../src/tools/cli/core/connection.ts'
import { Cluster, fastFlags } from '../../support/cluster-harness.ts'
import { fakeShell } from '../cli/fake-cluster.ts'
import { otherClient, request, sharedBrowser } from './browser.ts'
import { findChromium } from './chromium.ts'
import { describeConflicts } from './conflicts.ts'
import { describeEditing } from './editing.ts'
import { describeLiveViews } from './live-views.ts'
import { describeSigningIn } from './signing-in.ts'

const program = findChromium()
const skip = program === null && 'there is no Chromium on PATH, and CHROMIUM names none'
const hostileKey = '<img src=x onerror=alert(1)>'

describe('the web UI in a browser', { skip }, () => {
  const shared = Cluster.shared({ shardCount: 32, flags: [...fastFlags] })
  const browsing = sharedBrowser(program)
  const { open, end } = browsing

  it(
    'shows where the time of a slow call went, also on a phone',
    shared(async ({ nodes }) => {
      const key = `${hostileKey}${'k'.repeat(200)}`
      const command = ['EVAL', "for i = 1, 3e7 do end return redis.call('GET', KEYS[1])", '1', key]
      await request(nodes[1]!.address, 'POST', '/command', { command })
      const page = await open(nodes[0]!.address, '#/slowlog', { viewport: { width: 390, height: 800 } })
      const call = page.getByRole('listitem').filter({ hasText: `EVAL ${hostileKey}` })
      await call.getByText(/^execution [\d.,]+ m?s$/).waitFor()
      assert.ok(await page.evaluate('document.documentElement.scrollWidth <= innerWidth'))
      await end(page)
    }),
  )

  it(
    'points out a hot shard, and shows its hottest keys and clients as text',
    shared(async ({ nodes }) => {
      const key = `${hostileKey}${'k'.repeat(200)}`
      const url = `http://${nodes[1]!.address}/kv/${encodeURIComponent(key)}?database=3`
      const reads = setInterval(() => fetch(url).catch(() => {}), 15)
      try {
        const page = await open(nodes[0]!.address, '')
        await page.getByRole('note').filter({ hasText: 'Shard 3 serves' }).getByRole('link').click()
        const keys = page.getByRole('table', { name: 'Hottest keys' })
        await keys
          .getByRole('row')
          .filter({ hasText: `${key} (database 3)100.0%` })
          .waitFor()
        await page.getByRole('table', { name: 'Hottest clients' }).getByText('127.0.0.1').waitFor()
        await page.getByText('No partition is active.').waitFor()
        const ranked = page.waitForResponse(/by=key&sort=time/)
        await page.getByLabel('Ranking').selectOption('time')
        await ranked
        await keys
          .getByRole('row')
          .filter({ hasText: /\d msnode\d$/ })
          .waitFor()
        assert.equal(await page.locator('main img').count(), 0)
        for (const width of [1280, 390]) {
          await page.setViewportSize({ width, height: 800 })
          const box = (await keys.boundingBox())!
          assert.ok(box.x + box.width <= width, JSON.stringify(box))
        }
        const address = await keys.getByRole('link').getAttribute('href')
        assert.equal(address, `?database=3#/keys/${encodeURIComponent(key)}`)
        await end(page)
      } finally {
        clearInterval(reads)
      }
    }),
  )

  it('says why it lists no keys during an upgrade, and opens a key by its name', () =>
    Cluster.with({ nodes: 1, shardCount: 1, flags: ['--feature-level-max', '15'] }, async cluster => {
      const { address } = cluster.node(1)
      await request(address, 'POST', '/command', { command: ['SET', 'a/b', 'stored'] })
      const page = await open(address, '#/keys')
      await page.getByText(/^Keys can be listed once the upgrade/).waitFor()
      await page.getByText(/upgrade node1 \(15\), or remove feature_level_max/).waitFor()
      await page.getByLabel('Key prefix').fill('a/b')
      await page.getByRole('link', { name: 'Open this key' }).click()
      await page.getByRole('heading', { name: 'a/b' }).waitFor()
      await page.getByRole('button', { name: 'Save' }).waitFor()
      assert.equal(await page.getByLabel('Value', { exact: true }).inputValue(), 'stored')
      await end(page, /Failed to load resource/)
    }))

  it('shows a doubling, and then the new shards', () =>
    Cluster.with({ nodes: 1, shardCount: 2 }, async cluster => {
      const { address } = cluster.node(1)
      const page = await open(address)
      await cluster.client.rebalance(address, 'pause')
      await cluster.client.setShardCount(address, 4)
      await page.getByText(/^The cluster is doubling 2 shards to 4, /).waitFor()
      await page.getByRole('button', { name: 'Resume', exact: true }).click()
      await page.getByText(/slots in 4 shards/).waitFor()
      await page.getByText('No replicas are moving.').waitFor()
      await end(page)
    }))

  it(
    'shows a restore that reports to another node',
    shared(async ({ nodes }) => {
      const page = await open(nodes[0]!.address)
      const connection = new Nodes([nodes[1]!.address], 20_000, new AbortController().signal)
      const bar = new ByteBar(fakeShell({}).stderr, 'restore', connection)
      try {
        bar.toward(4 * 1024 ** 2)(1024 ** 2)
        await page.getByRole('progressbar', { name: 'Restore' }).waitFor()
        await page.getByText(/^1\.0 MiB of 4\.0 MiB/).waitFor()
      } finally {
        bar.stop()
        connection.close()
      }
      await end(page)
    }),
  )

  it(
    'leads with the health verdict, and renders user input as text',
    shared(async ({ nodes }) => {
      const { address } = nodes[0]!
      await fetch(`http://${address}/kv/${encodeURIComponent(hostileKey)}`, {
        method: 'PUT',
        body: '<b>1</b>',
      })
      const page = await open(address)
      await page.getByRole('heading', { name: 'Healthy' }).waitFor()
      await page.getByText('3 of 3 nodes up, 32 of 32 shards available').waitFor()
      await page.getByText('No backup has been taken.').waitFor()
      const ring = (await page.getByRole('slider').boundingBox())!
      assert.ok(ring.y + ring.height <= 800 && ring.x + ring.width <= 1280, JSON.stringify(ring))
      await page
        .locator('.summary .facts')
        .filter({ hasText: /^Keys1Data[1-9]/ })
        .waitFor()
      await page.getByRole('link', { name: 'Events' }).click()
      await page.getByRole('textbox', { name: 'Node' }).fill('node2')
      await page.getByRole('button', { name: 'Filter' }).click()
      await page
        .getByRole('listitem')
        .filter({ hasText: 'node_joined' })
        .filter({ hasText: 'node2' })
        .waitFor()
      await page.getByRole('link', { name: 'Keys' }).click()
      await page.getByRole('link', { name: hostileKey }).click()
      // The form for a new key has a field of the same name.
      await page.getByRole('heading', { name: 'New key' }).waitFor({ state: 'detached' })
      const value = page.getByRole('textbox', { name: 'Value' })
      await value.waitFor()
      assert.equal(await value.inputValue(), '<b>1</b>')
      assert.equal(await page.locator('main img, main b').count(), 0)

      await value.fill('<i>2</i>')
      await page.getByRole('button', { name: 'Save' }).click()
      await page.getByRole('button', { name: 'Save' }).and(page.locator(':disabled')).waitFor()
      const stored = await fetch(`http://${address}/kv/${encodeURIComponent(hostileKey)}`)
      assert.equal(await stored.text(), '<i>2</i>')

      const numbers = Array.from({ length: 100 }, (_, i) => i)
      await fetch(`http://${address}/kv/json`, { method: 'PUT', body: JSON.stringify(numbers) })
      await page.goto(`http://${address}/#/keys/json`)
      const json = page.locator('pre.stored')
      assert.equal(await json.textContent(), JSON.stringify(numbers, null, 2))
      assert.ok((await json.boundingBox())!.height > 1_500, 'a long value is not cut off')

      const headers = { 'content-type': 'application/json' }
      const run = (command: string) =>
        fetch(`http://${address}/command`, { method: 'POST', headers, body: JSON.stringify({ command }) })
      await run('XADD events 5-1 kind <b>login</b> user ada')
      await page.goto(`http://${address}/#/keys/events`)
      await page.getByRole('cell', { name: '5-1' }).waitFor()
      assert.deepEqual(await page.locator('table.wide td.user-text').allTextContents(), [
        '5-1',
        'kind: <b>login</b>\nuser: ada',
      ])

      await run('XGROUP CREATE events mailers 0')
      await run('XREADGROUP GROUP mailers worker1 STREAMS events >')
      await page.reload()
      const cellsOf = async (name: string) => {
        const cells = page.getByRole('table', { name }).getByRole('cell')
        await cells.first().waitFor()
        return (await cells.allTextContents()).join('|')
      }
      assert.equal(await cellsOf('Consumer groups'), 'mailers|1|1|5-1|0')
      assert.match(await cellsOf('Pending entries'), /^mailers\|5-1\|worker1\|\d+ \w+\|1$/)

      await run('HSET session token abc user ada')
      await run('HEXPIRE session 36000 FIELDS 1 token')
      await page.goto(`http://${address}/#/keys/session`)
      await page.getByRole('row', { name: 'token abc in 10 h' }).waitFor()
      await page.getByRole('row', { name: 'user ada never' }).waitFor()
      const listed = page.getByRole('listitem')
      await page.reload()
      await listed.filter({ hasText: /^eventsstream$/ }).waitFor()
      await page.getByRole('textbox', { name: 'Command' }).fill('EXPIRE session 7200')
      await page.getByRole('button', { name: 'Run' }).click()
      await listed.filter({ hasText: /^sessionhash, expires in 2 h$/ }).waitFor()

      await run(`MSET ${Array.from({ length: 1_100 }, (_, i) => `{many}${i} 1`).join(' ')}`)
      const prefix = page.getByRole('searchbox', { name: 'Key prefix' })
      await prefix.fill('{many}')
      await page.getByText('The first 200 keys').waitFor()
      await page.getByRole('button', { name: 'More keys' }).click()
      await page.getByText('The first 400 keys').waitFor()
      const names = Array.from({ length: 1_100 }, (_, i) => `{many}${i}`).sort()
      assert.deepEqual(await page.locator('.list li a').allTextContents(), names.slice(0, 400))
      await prefix.fill('{many}1')
      await page.getByText('The first 200 keys').waitFor()
      assert.equal(await page.locator('.list li a').first().textContent(), '{many}1')
      await prefix.fill('{many}99')
      await page.getByText('11 keys', { exact: true }).waitFor()
      await prefix.fill('')
      await run(`DEL ${Array.from({ length: 1_100 }, (_, i) => `{many}${i}`).join(' ')}`)

      await fetch(`http://${address}/kv/job?database=2`, { method: 'PUT', body: 'queued' })
      await page.getByRole('combobox', { name: 'Database' }).selectOption('2')
      await page.getByRole('link', { name: 'job', exact: true }).click()
      await page.getByText('database 2, shard').waitFor()
      await listed.filter({ hasText: /^jobstring$/ }).waitFor()
      assert.equal(await value.inputValue(), 'queued')
      assert.equal(await page.getByRole('link', { name: 'json', exact: true }).count(), 0)
      await end(page)
    }),
  )

  it(
    'fits a phone screen and works with a keyboard',
    shared(async ({ nodes }) => {
      const { address } = nodes[1]!
      await otherClient(address)('SET', hostileKey, 'v')
      await fetch(`http://${address}/streams/orders?partitions=4`, { method: 'PUT' })
      await fetch(`http://${address}/streams/orders/records?key=u1`, { method: 'POST', body: hostileKey })
      const phone = { viewport: { width: 390, height: 844 }, reducedMotion: 'reduce' } as const
      const page = await open(address, '', phone)
      await page.getByText(`Live from node2 · ${programVersion}`).waitFor()
      const ring = page.getByRole('slider')
      await ring.focus()
      await ring.press('ArrowRight')
      await ring.press('ArrowRight')
      await page.getByRole('link', { name: 'Shard 1', exact: true }).waitFor()
      await ring.press('Enter')
      await page.getByRole('heading', { name: /^Shard 1 is led by node\d/ }).waitFor()
      /** The views, each with a text that it shows when it is fully loaded. */
      const views = {
        '#/': 'Healthy',
        '#/nodes/node2': 'node2 is up.',
        '#/streams': 'orders',
        '#/streams/orders': hostileKey,
        '#/keys': hostileKey,
        '#/geo': 'There are no geo objects yet',
      }
      for (const [hash, text] of Object.entries(views)) {
        await page.goto(`http://${address}/${hash}`)
        await page.locator('main').getByText(text).and(page.locator(':visible')).first().waitFor()
        if (hash === '#/streams/orders') await page.getByText('Partitioner: murmur2.').waitFor()
        const width = await page.evaluate<number>('document.documentElement.scrollWidth')
        assert.ok(width <= 390, `${hash} is ${width} pixels wide`)
      }
      for (const width of [320, 390, 700]) {
        await page.setViewportSize({ width, height: 844 })
        const clipped = `[...document.querySelectorAll('.bar, .bar *')].filter(each => each.scrollWidth > each.clientWidth + 1).length`
        assert.equal(await page.evaluate(clipped), 0, `the header at ${width} pixels`)
      }
      await end(page)
    }),
  )

  it(
    'shows the members and offsets of a group, and seeks records by offset and time',
    shared(async ({ nodes }) => {
      const { address } = nodes[0]!
      const post = async (path: string, body: string, type = 'application/json') => {
        const options = { method: 'POST', headers: { 'content-type': type }, body }
        const response = await fetch(`http://${address}${path}`, options)
        assert.ok(response.ok, await response.clone().text())
        return response.json() as Promise<{ reply: unknown }>
      }
      const run = (command: string) => post('/command', JSON.stringify({ command }))
      const append = (partition: number, count: number) =>
        post(
          `/streams/bills/records?partition=${partition}`,
          Array.from({ length: count }, (_, i) => `{"value":"bill ${i}"}`).join('\n'),
        )
      const created = await fetch(`http://${address}/streams/bills?partitions=3`, { method: 'PUT' })
      const { id } = (await created.json()) as { id: number }
      await append(1, 60)
      await append(0, 5)
      await run(`GROUP.RESET billing ${id} 0 5 ${id} 1 58`)
      await run(`GROUP.JOIN billing worker-1 300000 STICKY ${id} 3`)

      const page = await open(address, '#/streams/bills', { timezoneId: 'Asia/Tokyo' })
      const rowsOf = async (name: string) => {
        const rows = page.getByRole('table', { name }).locator('tbody tr')
        await rows.first().waitFor()
        return (await rows.allInnerTexts()).map(text => text.split(/\s+/).join(' '))
      }
      assert.deepEqual(await rowsOf('Members of billing'), ['worker-1 0–2 2'])
      assert.deepEqual(await rowsOf('Offsets of billing'), [
        '0 5 5 0 worker-1',
        '1 58 60 2 worker-1',
        '2 none 0 0 worker-1',
      ])

      const offsets = page.getByRole('list', { name: 'Records, oldest first' }).locator('.offset')
      const shows = async (first: string, count: number) => {
        await offsets
          .first()
          .filter({ hasText: new RegExp(`^${first}$`) })
          .waitFor()
        assert.equal(await offsets.count(), count)
      }
      const seek = async (text: string, partition: string) => {
        await page.getByRole('textbox', { name: 'Offset or time' }).fill(text)
        await page.getByRole('combobox', { name: 'Partition' }).selectOption(partition)
        await page.getByRole('button', { name: 'Seek' }).click()
      }
      await page.getByTitle('Show the unread records').click()
      await shows('1/58', 2)
      await seek('7', '1')
      await shows('1/7', 50)
      await page.getByRole('button', { name: 'Next' }).click()
      await shows('1/57', 3)
      assert.ok(await page.getByRole('button', { name: 'Next' }).isDisabled())
      await page.getByRole('button', { name: 'Previous' }).click()
      await shows('1/7', 50)
      await seek('7', 'all')
      await page.getByRole('alert').getByText('Select a partition.').waitFor()
      await page.getByTitle('Show the unread records').click()
      await page.getByRole('alert').waitFor({ state: 'detached' })
      await seek('7', '1')
      await shows('1/7', 50)

      // The time that the list shows is local, and the form accepts it.
      const shown = await page.locator('.tail time').first().innerText()
      const tokyoMs = Date.parse(`${shown.replace(' ', 'T')}+09:00`)
      assert.ok(Math.abs(tokyoMs - Date.now()) < 3_600_000, shown)
      await seek(shown, '1')
      await shows('1/0', 50)
      await seek('2999-01-01', 'all')
      await page.getByText('There are no records from this position on.').waitFor()
      await page.getByRole('button', { name: 'Live tail' }).click()
      await page.getByRole('list', { name: 'Records, newest first' }).waitFor()

      await page.setViewportSize({ width: 390, height: 844 })
      const clipped = `[...document.querySelectorAll('html, .scroll')].filter(each => each.scrollWidth > each.clientWidth).length`
      assert.equal(await page.evaluate(clipped), 0)
      await end(page)
    }),
  )

  it(
    'shows the lag of every stream, tells unknown from none, and labels many partitions',
    shared(async ({ nodes }) => {
      const { address } = nodes[0]!
      const create = async (name: string, partitions: number, records: number, groups: number) => {
        const { id } = (await request(address, 'PUT', `/streams/${name}?partitions=${partitions}`)) as {
          id: number
        }
        await request(
          address,
          'POST',
          `/streams/${name}/records?partition=0`,
          Array(records).fill({ value: 'v' }),
        )
        for (let i = 0; i < groups; i++)
          await otherClient(address)('GROUP.RESET', `${name}${i}`, String(id), '0', '0')
      }
      await create('far', 1, 9, 21)
      await create('near', 64, 1, 1)
      await create('wide', 257, 1, 0)
      const page = await open(address, '#/streams')
      await page.getByRole('row', { name: /^near 64 1 .* near0: 1$/ }).waitFor()
      await page.getByRole('row', { name: 'wide 257 unknown unknown unlimited none' }).waitFor()

      await page.getByRole('link', { name: 'near' }).click()
      await page.getByRole('option', { name: 'All partitions' }).waitFor({ state: 'attached' })
      await request(address, 'PATCH', '/streams/near?partitions=100')
      await page.getByText('in 100 partitions').waitFor()
      assert.equal(await page.getByRole('combobox', { name: 'Partition' }).inputValue(), '0')
      await page.setViewportSize({ width: 390, height: 844 })
      const labels = await page.locator('.lags small:not(.unseen)').all()
      const boxes = await Promise.all(labels.map(async label => (await label.boundingBox())!))
      assert.ok(boxes.length > 4 && boxes.slice(1).every(({ x }, i) => x > boxes[i]!.x + boxes[i]!.width))
      for (const name of ['far', 'near', 'wide']) await request(address, 'DELETE', `/streams/${name}`)
      await end(page, /status of 404/)
    }),
  )

  it(
    'shows the limit, the policy and the evictions of a cache',
    shared(async ({ nodes }) => {
      const { address } = nodes[0]!
      const client = await connect({ addresses: [address], database: 2 })
      try {
        await client.admin.changeDatabase({ database: 2, maxBytes: 1024n ** 2n, eviction: 'allkeys-lru' })
        for (let i = 0; i < 100; i++) await client.set(`cached:${i}`, 'x'.repeat(16_000))
      } finally {
        await client.close()
      }
      const page = await open(address, '#/databases', { viewport: { width: 390, height: 800 } })
      const row = page.getByRole('row').filter({ hasText: /1 MiBallkeys-lru[1-9]/ })
      await row.waitFor()
      assert.ok(await page.evaluate('document.documentElement.scrollWidth <= innerWidth'))
      await row.getByRole('link', { name: '2' }).click()
      await page
        .getByRole('link', { name: /^cached:/ })
        .first()
        .waitFor()
      await end(page)
    }),
  )

  describeEditing(browsing, shared)
  describeConflicts(browsing, shared)
  describeLiveViews(browsing, shared)
  describeSigningIn(browsing)

  it(
    'shows a joining node taking its share, and a node being killed',
    shared(async cluster => {
      const page = await open(cluster.node(1).address)
      await page.getByText('3 of 3 nodes up').waitFor()
      const ring = await page.getByRole('slider').boundingBox()
      const joining = (await cluster.add()).start()
      const row = page.getByRole('row').filter({ hasText: joining.id })
      await row.getByText(/of 2\d/).waitFor()
      await page.getByText('No replicas are moving.').waitFor()
      assert.equal(await page.getByRole('button', { name: 'Pause' }).count(), 0)

      await cluster.node(2).kill()
      await page.getByRole('heading', { name: 'Degraded: node2 is down' }).waitFor()
      await page.getByText('32 of 32 shards available').waitFor()
      await page.getByText(/^Your data is safe: .* cannot survive another failure/).waitFor()
      assert.deepEqual(await page.getByRole('slider').boundingBox(), ring)
      await page
        .getByRole('row', { name: /^node2 (dead|suspect|unreachable) / })
        .getByRole('link')
        .first()
        .click()
      await page.getByRole('heading', { name: /^node2 is down/ }).waitFor()
      await page.getByText('Restart node2 with its data directory').waitFor()
      await page.getByText('roundhouse replace node2 node2').waitFor()

      await end(page)
    }),
  )

  it(
    'counts the same unavailable shards in the verdict, the events and the tail',
    shared(async cluster => {
      cluster.node(2).start()
      const { meta, shards } = await cluster.settled()
      // The meta shard keeps its quorum, so the event can be recorded.
      const [voter, ...survivors] = cluster.nodes.filter(({ id }) => meta!.voters.includes(id))
      const victims = [voter!, cluster.nodes.find(({ id }) => !meta!.voters.includes(id))!]
      const lost = shards.filter(({ voters }) => victims.every(({ id }) => voters.includes(id))).length
      const { address } = survivors[0]!
      await request(address, 'PUT', '/streams/spread?partitions=32')
      const page = await open(address)
      await page.getByRole('heading', { name: 'Healthy' }).waitFor()
      await Promise.all(victims.map(node => node.kill()))
      await page.getByRole('heading', { name: `${lost} of 32 shards have no quorum` }).waitFor()
      await page.getByRole('link', { name: 'Events' }).click()
      const event = page.getByRole('listitem').filter({ hasText: 'shards_unavailable' }).first()
      await event.getByText(`${lost} of 32 shards lost their quorum`).waitFor()

      await page.goto(`http://${address}/#/streams/spread`)
      await page.getByText(`The tail cannot read ${lost} of 32 partitions`).waitFor()
      assert.equal(await page.getByText('No recent records').count(), 0)
      const view = (await request(address, 'GET', '/page/streams/spread')) as StreamView
      const { partition } = view.parts.find(({ error }) => error === null)!
      await request(address, 'POST', `/streams/spread/records?partition=${partition}`, { value: 'survivor' })
      await page.getByText('survivor').waitFor()
      await end(page)
    }),
  )

  it(
    'withdraws the verdict when the node that serves the page is killed, and lists the other nodes',
    shared(async cluster => {
      const [own, other] = cluster.awake
      const page = await open(own!.address)
      await page.getByText(`Live from ${own!.id}`).waitFor()
      await own!.kill()
      await page.getByText(`${own!.id} is not responding.`).waitFor()
      const link = page.getByRole('alert').getByRole('link', { name: other!.id })
      assert.match((await link.getAttribute('href'))!, new RegExp(`^http://${other!.address}/`))
      for (const hash of ['#/', `#/nodes/${own!.id}`, '#/shards/0']) {
        await page.goto(`http://${own!.address}/${hash}`)
        await page.getByRole('heading', { name: 'State unknown' }).waitFor()
        assert.equal(await page.locator('.statement').count(), 1)
      }
      await end(page, /net::ERR_/)
    }),
  )
})
