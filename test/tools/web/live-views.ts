/** Browser tests of the views that must follow changes: the tail, the map and the list of keys. */
import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { setTimeout } from 'node:timers/promises'
import type { Page, Route } from 'playwright-core'
import { viewHeader } from '../../../src/base/api/slow-calls.ts'
import type { ShownRecord } from '../../../src/tools/web/seek.ts'
import {
  assertFits,
  type Browsing,
  button,
  field,
  otherClient,
  paste,
  phone,
  request,
  type Shared,
} from './browser.ts'

const rowsOf = (page: Page) => page.getByRole('list', { name: 'Records, newest first' }).getByRole('listitem')
const numbered = (prefix: string, count: number) =>
  Array.from({ length: count }, (_, i) => ({ value: `${prefix}${i}.` }))

export function describeLiveViews({ open, end }: Browsing, shared: Shared): void {
  describe('live views', () => {
    it(
      'tails all of a burst or says what it omits, and starts again with a recreated stream',
      shared(async ({ nodes }) => {
        const { address } = nodes[0]!
        const create = () => request(address, 'PUT', '/streams/burst?partitions=1')
        await create()
        const page = await open(address, '#/streams/burst')
        await page.getByText('No recent records.').waitFor()
        await request(address, 'POST', '/streams/burst/records', numbered('a', 50))
        await rowsOf(page).getByText('a49.').waitFor()
        assert.equal(await rowsOf(page).count(), 50)
        await request(address, 'POST', '/streams/burst/records', numbered('b', 250))
        await page.getByText('Showing 100 of 300 records; 150 offsets skipped').waitFor()

        // The page sees no moment without the stream.
        const held: Route[] = []
        await page.route(/page\/streams/, route => void held.push(route))
        await request(address, 'DELETE', '/streams/burst')
        await create()
        await request(address, 'POST', '/streams/burst/records', numbered('c', 2))
        await page.unroute(/page\/streams/)
        await Promise.allSettled(held.map(route => route.continue()))
        await rowsOf(page).getByText('c1.').waitFor()
        assert.deepEqual(await rowsOf(page).locator('.value').allInnerTexts(), ['c1.', 'c0.'])

        await request(address, 'DELETE', '/streams/burst')
        await rowsOf(page).first().waitFor({ state: 'detached' })
        await end(page, /status of 404/)
      }),
    )

    it(
      'loads the newest records of many partitions, with reads that the slow log leaves out',
      shared(async ({ nodes }) => {
        const { address } = nodes[0]!
        const append = (partition: number, records: unknown) =>
          request(address, 'POST', `/streams/wide/records?partition=${partition}`, records)
        await request(address, 'PUT', '/streams/wide?partitions=100')
        await Promise.all(
          Array.from({ length: 100 }, (_, partition) => append(partition, numbered('old', 2))),
        )
        // Each shard has its own clock, and timestamps have a resolution of 1 ms.
        await setTimeout(100)
        await append(7, numbered('new', 90))
        const page = await open(address, '#/streams')
        let release = () => {}
        const released = new Promise<void>(resolve => {
          release = resolve
        })
        const marks = new Set<string | undefined>()
        await page.route(/records/, async route => {
          marks.add(route.request().headers()[viewHeader])
          await released
          await route.continue()
        })
        await page.getByRole('link', { name: 'wide', exact: true }).click()
        await page.locator('.tail').getByText('Loading…').waitFor()
        assert.equal(await page.getByText('No recent records').count(), 0)
        release()
        await page.getByText('Showing 100 of 290 records').waitFor()
        const values = await rowsOf(page).locator('.value').allInnerTexts()
        assert.deepEqual(
          values.slice(0, 90).reverse(),
          numbered('new', 90).map(({ value }) => value),
        )
        assert.deepEqual([...marks], ['1'])
        await end(page)
        await request(address, 'DELETE', '/streams/wide')
      }),
    )

    it(
      'shows every part of a record, and appends once per double click',
      shared(async ({ nodes }) => {
        const { address } = nodes[0]!
        const key = `tenant/${'k'.repeat(80)}/end`
        await request(address, 'PUT', '/streams/parts?partitions=1')
        await request(address, 'POST', '/streams/parts/records', [
          { key, value: 'one\n  two\r', headers: { trace: ['t1', null] }, type: 7 },
          { key: 'deleted', value: null },
          { key: '', value: '' },
        ])
        const page = await open(address, '#/streams/parts', phone)
        await rowsOf(page).nth(2).waitFor()
        const texts = (part: string) => rowsOf(page).locator(part).allInnerTexts()
        assert.deepEqual(await texts('.value'), ['empty', 'null (tombstone)', 'one\n  two\\x0d'])
        assert.deepEqual(await texts('.key'), ['empty', 'deleted', key])
        assert.deepEqual(await texts('.attributes'), ['trace: t1\ntrace: null\ntype 7'])
        const clipped = `[...document.querySelectorAll('.tail ol, .tail li *')].some(each => each.scrollWidth > each.clientWidth)`
        assert.equal(await page.evaluate(clipped), false)
        await assertFits(page)

        let appends = 0
        page.on('request', sent => sent.method() === 'POST' && appends++)
        await field(page, 'Record').fill('pasted\nlines')
        await button(page, 'Append').dblclick()
        await rowsOf(page).nth(3).waitFor()
        assert.deepEqual([appends, (await texts('.value'))[0]], [1, 'pasted\nlines'])

        await paste(field(page, 'Record'), 'a\r\nb\rc')
        await paste(field(page, 'Record key'), 'k\r é+')
        await button(page, 'Append').click()
        await rowsOf(page).nth(4).waitFor()
        const last = (await request(address, 'GET', '/streams/parts/records?from=4')) as ShownRecord
        assert.deepEqual([last.key, last.value], ['k\r é+', 'a\r\nb\rc'])
        await end(page)
      }),
    )

    it(
      'shows geo objects that arrive later, and draws a group at the position of its objects',
      shared(async ({ nodes }) => {
        const run = otherClient(nodes[0]!.address)
        const page = await open(nodes[0]!.address, '#/geo', phone)
        await page.getByText('There are no geo objects yet').waitFor()
        await run('GEO.SAVE', 'fleet', 'lisbon1', '38.72', '-9.14')
        await page.getByText('1 object in fleet').waitFor()
        await run('GEO.SAVE', 'fleet', 'lisbon2', '38.73', '-9.15')
        await run('GEO.SAVE', 'fleet', 'auckland', '-36.8', '174.7')
        await run('GEO.SAVE', 'fleet', 'honolulu', '21.3', '-157.8')
        await run('GEO.SAVE', 'boats', 'ferry', '0', '0')
        await page.getByRole('link', { name: 'boats 1' }).waitFor()
        // The frame has grown to the whole world.
        await page.locator('.marker').nth(2).waitFor()
        const map = (await page.locator('.map svg').boundingBox())!
        const marker = (await page
          .locator('.marker')
          .filter({ hasText: '2' })
          .locator('circle')
          .boundingBox())!
        const longitude = ((marker.x + marker.width / 2 - map.x) / map.width) * 360 - 180
        const latitude = 90 - ((marker.y + marker.height / 2 - map.y) / map.height) * 180
        assert.ok(Math.hypot(longitude + 9.14, latitude - 38.72) < 1, `${latitude}, ${longitude}`)
        await end(page)
      }),
    )

    it(
      'drops the keys of an old prefix that arrive after the prefix has changed',
      shared(async ({ nodes }) => {
        const run = otherClient(nodes[0]!.address, 6)
        await run('MSET', 'new', '1', ...Array.from({ length: 2_100 }, (_, i) => [`old${i}`, '1']).flat())
        const page = await open(nodes[0]!.address, '?database=6#/keys')
        await button(page, 'More keys').waitFor()
        const held = new Promise<Route>(resolve => void page.route(/command/, resolve, { times: 1 }))
        await button(page, 'More keys').click()
        const more = await held
        const aborted = page.waitForEvent('requestfailed', failed => failed === more.request())
        await page.getByRole('searchbox', { name: 'Key prefix' }).fill('new')
        await page.getByText('1 key', { exact: true }).waitFor()
        await aborted
        assert.deepEqual(await page.locator('.list li a').allInnerTexts(), ['new'])
        await end(page)
      }),
    )
  })
}
