/** Browser tests of edits to a key that changes meanwhile. */
import assert from 'node:assert/strict'
import { describe } from 'node:test'
import type { Page } from 'playwright-core'
import { eventually } from '../../support/cluster-harness.ts'
import { assertFits, type Browsing, button, field, phone, respond, type Shared } from './browser.ts'
import { command, conflict, editRow, keyTest, saveValue, show, submit } from './key-view.ts'

const conflicts = /status of 412/
const storedValue = (page: Page) => page.getByRole('region', { name: 'Stored value' })

export function describeConflicts(browsing: Browsing, shared: Shared): void {
  const test = keyTest(browsing, shared)
  describe('conflicts', () => {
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
        await field(page, 'Value').fill('mine again')
        await button(page, 'Save').click()
        await respond(page, 'accept', () => button(conflict(page), 'Reload').click())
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
        await button(page, 'Create it again').click()
        await button(page, 'Save').and(page.locator(':disabled')).waitFor()
        assert.equal(await run('GET', 'gone'), 'mine')
      },
      conflicts,
    )

    test(
      'overwrites only the value that the conflict has shown',
      async (page, run) => {
        await run('SET', 'raced', 'first')
        await show(page, 'raced')
        await field(page, 'Value').fill('mine')
        await run('SET', 'raced', 'second')
        await button(page, 'Save').click()
        await conflict(page).getByText('second').waitFor()
        await run('SET', 'raced', 'third')
        await button(page, 'Overwrite it').click()
        await conflict(page).getByText('third').waitFor()
        assert.equal(await run('GET', 'raced'), 'third')
        await button(page, 'Overwrite it').click()
        await button(page, 'Save').and(page.locator(':disabled')).waitFor()
        assert.equal(await run('GET', 'raced'), 'mine')
      },
      conflicts,
    )

    test('stops showing what has expired, and keeps a draft', async (page, run) => {
      await run('SET', 'brief', 'stored')
      await show(page, 'brief')
      await field(page, 'Value').fill('typed')
      await submit(page, 'PEXPIRE brief 3000')
      await page.getByText('This key has reached its expiry. Your draft is kept.').waitFor()
      assert.equal(await field(page, 'Value').inputValue(), 'typed')
      await field(page, 'Value').fill('stored')
      await page.getByText('There is no such key.').waitFor()

      await run('HSET', 'brief:fields', 'token', 'secret', 'user', 'ada')
      await show(page, 'brief:fields')
      await command(page, 'HPEXPIRE brief:fields 1500 FIELDS 1 token')
      await page.locator('.facts').getByText('1 field', { exact: true }).waitFor()
      assert.equal(await page.getByText('secret').count(), 0)
    })

    test(
      'does not show the old value if the reload after a save fails',
      async (page, run) => {
        await run('SET', 'unloaded', 'old')
        await show(page, 'unloaded')
        await field(page, 'Value').fill('new')
        await page.route(/\/command/, route => route.abort())
        await button(page, 'Save').click()
        await page.getByText('Your change was saved, but').waitFor()
        await field(page, 'Value').waitFor({ state: 'detached' })
        await page.unroute(/\/command/)
        await button(page, 'Try again').click()
        assert.equal(await field(page, 'Value').inputValue(), 'new')
      },
      /net::ERR_FAILED/,
    )

    test("keeps a draft during the user's own commands, which are no conflict", async (page, run) => {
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
      await storedValue(page).getByText('typed!').waitFor()
      await saveValue(page)
      assert.equal(await run('GET', 'draft'), 'typed again')
    })

    test(
      'shows the value that a draft would hide, before it is deleted or set',
      async (page, run) => {
        const theirs = `theirs ${'x'.repeat(200)}`
        await run('SET', 'hidden', 'first')
        await page.setViewportSize(phone.viewport)
        await show(page, 'hidden')
        await field(page, 'Value').fill('typed')
        await run('SET', 'hidden', theirs)
        await command(page, 'TTL hidden')
        await submit(page, 'SET hidden mine')
        await conflict(page).getByText(theirs).waitFor()
        await assertFits(page)
        await field(page, 'Command').fill('')
        await button(page, 'Delete this key').click()
        await button(page, 'Delete permanently').click()
        await conflict(page).getByText(theirs).waitFor()
        assert.equal(await run('GET', 'hidden'), theirs)
        await button(conflict(page), 'Reload').click()
        await storedValue(page).getByText(theirs).waitFor()
        assert.equal(await field(page, 'Value').inputValue(), 'typed')
      },
      conflicts,
    )

    test(
      'reports an expiry as such, and creates the key again only when told to',
      async (page, run) => {
        await run('SET', 'lease', 'first', 'EX', '9000')
        await show(page, 'lease')
        await field(page, 'Value').fill('mine')
        await run('SET', 'lease', 'second', 'KEEPTTL')
        await button(page, 'Save').click()
        await conflict(page).getByText('second').waitFor()
        await run('PEXPIRE', 'lease', '1')
        await eventually('the key expires', 20_000, async () => (await run('TYPE', 'lease')) === 'none')
        await button(page, 'Overwrite it').click()
        await conflict(page).getByText('This key has expired or has been deleted').waitFor()
        assert.equal(await run('TYPE', 'lease'), 'none')
        await button(page, 'Create it again without its expiry').click()
        await page.locator('.facts').getByText('never').waitFor()
        assert.equal(await run('GET', 'lease'), 'mine')
      },
      conflicts,
    )
  })
}
