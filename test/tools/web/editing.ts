/** Browser tests of the editors. They use their own database. */
import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { Page } from 'playwright-core'
import type { JsonBytes } from '../../../src/base/api/json/bytes.ts'
import { assertFits, type Browsing, button, field, otherClient, phone, type Shared } from './browser.ts'

const database = 5
const awkward = ['Pixel 8', "O'Brien", '{"a":1}', 'C:\\temp', ' two\nlines ']
const conflicts = /status of 412/

async function show(page: Page, key: string): Promise<void> {
  await page.evaluate(`location.hash = ${JSON.stringify(`#/keys/${key}`)}`)
  await page.getByRole('heading', { name: key, exact: true }).waitFor()
  await field(page, 'Command').waitFor()
}

async function saveValue(page: Page): Promise<void> {
  await button(page, 'Save').click()
  await button(page, 'Save').and(page.locator(':disabled')).waitFor()
}

async function finishElement(page: Page, name = 'Save'): Promise<void> {
  await button(page, name).click()
  await page.locator('.element').waitFor({ state: 'detached' })
}

const editRow = (page: Page, text: string) =>
  button(page.getByRole('row').filter({ hasText: text }), 'Edit').click()
const conflict = (page: Page) =>
  page.getByRole('alert').filter({ hasText: 'Another client has changed this key' })

async function submit(page: Page, line: string): Promise<void> {
  await field(page, 'Command').fill(line)
  await field(page, 'Command').press('Enter')
}

async function command(page: Page, line: string): Promise<void> {
  await submit(page, line)
  await page
    .locator('.line pre')
    .filter({ hasText: `> ${line}` })
    .waitFor()
}

export function describeEditing({ open, end }: Browsing, shared: Shared): void {
  const test = (
    name: string,
    body: (page: Page, run: ReturnType<typeof otherClient>) => Promise<void>,
    expected?: RegExp,
  ) =>
    it(
      name,
      shared(async ({ nodes }) => {
        const page = await open(nodes[0]!.address, `?database=${database}#/keys`)
        await body(page, otherClient(nodes[1]!.address, database))
        await end(page, expected)
      }),
    )

  describe('editing', () => {
    test('changes only what is typed into a value with CRLF, control characters or binary bytes', async (page, run) => {
      const values: readonly (readonly [JsonBytes, JsonBytes])[] = [
        ['a\r\nb\\\r\n', 'a\r\nb\\\r\nx\r\n'],
        ['\0\r\x01\n\r\n\\x41é\x7f\x85', '\0\r\x01\n\r\n\\x41é\x7f\x85x\n'],
        ['\ufeffa\u00a0\u2028\t', '\ufeffa\u00a0\u2028\tx\n'],
        [{ base64: btoa('\xff\r\\') }, { base64: btoa('\xff\r\\x\n') }],
      ]
      for (const [i, [before, after]] of values.entries()) {
        await run('SET', `text${i}`, before)
        await show(page, `text${i}`)
        if (typeof before !== 'string') await button(page, 'Edit').click()
        await field(page, 'Value').press('Control+End')
        await field(page, 'Value').pressSequentially('x\n')
        await saveValue(page)
        assert.deepEqual(await run('GET', `text${i}`), after)
      }
      await field(page, 'Value').fill('C:\\temp')
      await button(page, 'Save').click()
      await page.getByRole('alert').getByText('\\t is not an escape').waitFor()
    })

    test('stores fields as they are typed, and keeps their expiries', async (page, run) => {
      await run('HSET', 'dev:1', 'model', 'old', 'notes', 'a\r\nb')
      await run('HEXPIRE', 'dev:1', '9000', 'FIELDS', '1', 'model')
      const expiry = await run('HPEXPIRETIME', 'dev:1', 'FIELDS', '1', 'model')
      await page.setViewportSize(phone.viewport)
      await show(page, 'dev:1')
      for (const text of awkward) {
        await editRow(page, 'model')
        await field(page, 'Value').fill(text)
        await assertFits(page)
        await finishElement(page)
        assert.equal(await run('HGET', 'dev:1', 'model'), text)
      }
      await editRow(page, 'model')
      await field(page, 'Field').fill('notes')
      await button(page, 'Save').click()
      await page.getByText('This field already exists.').waitFor()
      await field(page, 'Field').fill('the "name"')
      await finishElement(page)
      assert.deepEqual(await run('HPEXPIRETIME', 'dev:1', 'FIELDS', '1', 'the "name"'), expiry)
      await editRow(page, 'notes')
      await field(page, 'Value').fill('a\nbc')
      await finishElement(page)
      await editRow(page, 'the "name"')
      await finishElement(page, 'Remove field')
      assert.deepEqual(await run('HGETALL', 'dev:1'), [{ key: 'notes', value: 'a\r\nbc' }])
    })

    test(
      'adds, changes and removes the elements of lists, sets and sorted sets',
      async (page, run) => {
        await run('RPUSH', 'list', 'same', 'middle', 'same')
        await show(page, 'list')
        await button(page, 'Edit').nth(2).click()
        await finishElement(page, 'Remove element')
        await editRow(page, 'middle')
        await field(page, 'Element').fill(awkward[4]!)
        await finishElement(page)
        await button(page, 'Add element').click()
        await finishElement(page)
        assert.deepEqual(await run('LRANGE', 'list', '0', '-1'), ['same', awkward[4], ''])

        await run('SADD', 'set', 'only')
        await run('EXPIRE', 'set', '9000')
        await show(page, 'set')
        await editRow(page, 'only')
        await field(page, 'Member').fill(awkward[3]!)
        await finishElement(page)
        assert.deepEqual(
          [await run('SCARD', 'set'), Number(await run('SISMEMBER', 'set', awkward[3]!))],
          [1, 1],
        )
        assert.ok(Number(await run('TTL', 'set')) > 0)

        await run('ZADD', 'zset', '0.1', 'first')
        await show(page, 'zset')
        await editRow(page, 'first')
        await field(page, 'Member').fill(awkward[1]!)
        await finishElement(page)
        await button(page, 'Add member').click()
        await field(page, 'Member').fill(awkward[2]!)
        await field(page, 'Score').fill('high')
        await button(page, 'Save').click()
        await page.getByRole('alert').waitFor()
        await field(page, 'Score').fill('2')
        await finishElement(page)
        assert.deepEqual(await run('ZRANGE', 'zset', '0', '-1', 'WITHSCORES'), [
          { key: awkward[1], value: '0.1' },
          { key: awkward[2], value: '2' },
        ])
      },
      /status of 40[09]/,
    )

    test(
      'runs a command with the words as they are typed, or rejects it',
      async (page, run) => {
        await run('HSET', 'dev:2', 'model', 'old')
        await show(page, 'dev:2')
        for (const text of awkward) {
          await command(page, `HSET dev:2 model ${/\s/.test(text) ? `"${text}"` : text}`)
          assert.equal(await run('HGET', 'dev:2', 'model'), text)
        }
        for (const text of ['Pixel 8', '{"a": 1, "b":2}', '"open']) {
          await submit(page, `HSET dev:2 model ${text}`)
          await page.getByRole('alert').waitFor()
        }
        assert.deepEqual(await run('HGETALL', 'dev:2'), [{ key: 'model', value: awkward[4] }])
        assert.equal(await run('TTL', 'dev:2'), -1)
        await command(page, 'HINCRBY dev:2 count 9007199254740993')
        assert.match(await page.locator('.line pre').innerText(), /\n9007199254740993$/)
      },
      /status of 400/,
    )

    test(
      'neither overwrites nor deletes what another client has changed',
      async (page, run) => {
        await run('HSET', 'shared', 'owner', 'first')
        await page.getByRole('searchbox', { name: 'Key prefix' }).fill('shared')
        await page.getByText('1 key', { exact: true }).waitFor()
        await show(page, 'shared')
        await editRow(page, 'owner')
        await field(page, 'Value').fill('mine')
        // The other write arrives after every check that the page could make by itself.
        await page.route(
          /page\/edit/,
          route => run('HSET', 'shared', 'owner', 'theirs').then(() => route.continue()),
          { times: 1 },
        )
        await button(page, 'Save').click()
        await conflict(page).waitFor()
        await command(page, 'HGET shared owner')
        // That has reloaded the key, but the draft is still based on the old value.
        await field(page, 'Value').fill('mine again')
        await button(page, 'Save').click()
        await button(conflict(page), 'Reload').click()
        await page.locator('.element').waitFor({ state: 'detached' })
        assert.equal(await run('HGET', 'shared', 'owner'), 'theirs')

        await run('HSET', 'shared', 'owner', 'third')
        await submit(page, 'HSET shared owner mine')
        await conflict(page).waitFor()
        await field(page, 'Command').fill('')
        await button(page, 'Delete this key').click()
        await button(page, 'Delete permanently').click()
        await conflict(page).waitFor()
        assert.equal(await run('HGET', 'shared', 'owner'), 'third')
        await button(page, 'Delete it anyway').click()
        await page.getByRole('heading', { name: 'New key' }).waitFor()
        await page.getByText('0 keys', { exact: true }).waitFor()
        assert.equal(await run('TYPE', 'shared'), 'none')

        await run('SET', 'gone', 'first')
        await show(page, 'gone')
        await run('DEL', 'gone')
        await field(page, 'Value').fill('mine')
        await button(page, 'Save').click()
        await conflict(page).waitFor()
        assert.equal(await run('TYPE', 'gone'), 'none')
      },
      conflicts,
    )

    test(
      'keeps a draft while an expiry is set, and saves it with that expiry',
      async (page, run) => {
        await run('SET', 'draft', 'stored')
        await show(page, 'draft')
        await field(page, 'Value').fill('typed')
        await command(page, 'EXPIRE draft 7200')
        await page.locator('.facts').getByText('in 2 h').waitFor()
        assert.equal(await field(page, 'Value').inputValue(), 'typed')
        await saveValue(page)
        assert.equal(await run('GET', 'draft'), 'typed')
        assert.ok(Number(await run('TTL', 'draft')) > 7_000)

        await field(page, 'Value').fill('typed again')
        await command(page, 'APPEND draft !')
        assert.equal(await field(page, 'Value').inputValue(), 'typed again')
        await button(page, 'Save').click()
        await conflict(page).waitFor()
        assert.equal(await run('GET', 'draft'), 'typed!')
      },
      conflicts,
    )

    test('runs a command once per double click', async (page, run) => {
      await run('SET', 'clicks', '0')
      await show(page, 'clicks')
      // The open key's revision would stop a second write to it, so this one goes to another key.
      for (const delay of [0, 150]) {
        await field(page, 'Command').fill('INCR counter')
        await button(page, 'Run').dblclick({ delay })
        await button(page, 'Run').and(page.locator(':disabled')).waitFor()
      }
      assert.equal(await run('GET', 'counter'), '2')
    })

    test('shows the start of a long text as text, wherever the limit splits a character', async (page, run) => {
      await run('SET', 'long', `a${'é'.repeat(40_000)}`)
      await show(page, 'long')
      assert.equal(await page.locator('pre.stored').textContent(), `a${'é'.repeat(32_767)}`)
      assert.equal(await page.getByText('not valid UTF-8').count(), 0)
    })
  })
}
