/** Browser tests of the editors. */
import assert from 'node:assert/strict'
import { describe } from 'node:test'
import type { JsonBytes } from '../../../src/base/api/json/bytes.ts'
import { eventually } from '../../support/cluster-harness.ts'
import { assertFits, type Browsing, button, field, paste, phone, respond, type Shared } from './browser.ts'
import { command, editRow, finishElement, keyTest, saveValue, show, submit } from './key-view.ts'

const awkward = ['Pixel 8', "O'Brien", '{"a":1}', 'C:\\temp', ' two\nlines ']

export function describeEditing(browsing: Browsing, shared: Shared): void {
  const test = keyTest(browsing, shared)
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

    test('stores pasted text with its carriage returns, in every field', async (page, run) => {
      const pasted = 'a\r\nb\rc'
      await field(page, 'Name').fill('pasted')
      await field(page, 'Value').fill('C:\\)')
      await field(page, 'Value').press('ArrowLeft')
      await paste(field(page, 'Value'), pasted)
      await page.keyboard.type('!')
      await button(page, 'Store').click()
      await field(page, 'Command').fill('SET other "')
      assert.equal(await run('GET', 'pasted'), `C:\\${pasted}!)`)

      await paste(field(page, 'Command'), pasted)
      await page.keyboard.type('"\n')
      await page.locator('.line pre').waitFor()
      assert.equal(await run('GET', 'other'), pasted)

      await run('HSET', 'pasted-hash', 'first', '1')
      await show(page, 'pasted-hash')
      await button(page, 'Add field').click()
      await paste(field(page, 'Field'), 'x\r\ny')
      await paste(field(page, 'Value'), pasted)
      await finishElement(page)
      assert.equal(await run('HGET', 'pasted-hash', 'x\r\ny'), pasted)
    })

    test('stores pasted text exactly, whatever form the value had', async (page, run) => {
      const cases = [
        ['a\x1b', 'ControlOrMeta+A', 'C:\\\\temp', ''],
        ['a\r\nb', 'ControlOrMeta+A', 'c\nd', ''],
        ['a\x1b', 'Control+End', '\\x41', 'a\x1b'],
        ['a\r\nb', 'Control+End', 'c\nd', 'a\r\nb'],
      ] as const
      for (const [i, [stored, keys, pasted, kept]] of cases.entries()) {
        await run('SET', `over${i}`, stored)
        await show(page, `over${i}`)
        await field(page, 'Value').press(keys)
        await paste(field(page, 'Value'), pasted)
        await saveValue(page)
        assert.equal(await run('GET', `over${i}`), kept + pasted)
      }
    })

    test(
      'asks before a flush, and cancels a blocking command',
      async (page, run) => {
        await run('SET', 'open', 'stored')
        await show(page, 'open')
        await submit(page, 'BLPOP queue 0')
        await button(page, 'Cancel').click()
        await page.getByRole('alert').getByText('Canceled.').waitFor()
        await command(page, 'RPUSH queue job')
        assert.match(await respond(page, 'dismiss', () => submit(page, 'flushdb')), /^FLUSHDB is not limited/)
        await command(page, 'GET open')
        assert.deepEqual(await run('LRANGE', 'queue', '0', '-1'), ['job'])
        await respond(page, 'accept', () => submit(page, 'FLUSHDB'))
        await page.getByText('There is no such key.').waitFor()
        assert.equal(await run('DBSIZE'), 0)
      },
      /status of 428/,
    )

    test('rejects two pasted commands, and splits no word at a space of Unicode', async (page, run) => {
      await run('SADD', 'names', 'first')
      await show(page, 'names')
      for (const lineBreak of ['\n', '\r\n']) {
        await paste(field(page, 'Command'), `SADD names a${lineBreak}SADD names b`)
        await button(page, 'Run').click()
        await page.getByRole('alert').getByText('Run one command at a time').waitFor()
        await field(page, 'Command').fill('')
      }
      await command(page, 'SADD names 山田\u3000太郎 10\u00a0km')
      assert.deepEqual(
        [await run('SCARD', 'names'), Number(await run('SISMEMBER', 'names', '10\u00a0km'))],
        [3, 1],
      )
    })

    test('asks before it leaves a draft', async (page, run) => {
      await run('SET', 'left:string', 'stored')
      await run('RPUSH', 'left:list', 'stored')
      await page.reload()
      const link = (name: string) => () => page.getByRole('link', { name, exact: true }).click()
      const stays = async (label: string, leave: () => Promise<unknown>) => {
        const hash = await page.evaluate<string>('location.hash')
        await field(page, label).fill('typed')
        await respond(page, 'dismiss', leave)
        await eventually(
          'the URL is restored',
          20_000,
          async () => (await page.evaluate('location.hash')) === hash,
        )
        assert.equal(await field(page, label).inputValue(), 'typed')
      }
      await stays('Value', link('left:string'))
      await respond(page, 'accept', link('left:string'))
      await field(page, 'Command').waitFor()
      await stays('Value', link('left:list'))
      await stays('Value', () => button(page, 'Reload').click())
      await stays('Value', () => page.evaluate('history.back()'))
      const databases = page.getByRole('combobox', { name: 'Database' })
      await stays('Value', () => databases.selectOption('1'))
      assert.equal(await databases.inputValue(), '5')
      await saveValue(page)
      await link('left:list')()
      await button(page, 'Add element').click()
      await stays('Element', link('Streams'))
    })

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
