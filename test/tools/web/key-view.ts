/** What a user does in the view of a key, for the browser tests. They use their own database. */
import { it } from 'node:test'
import type { Page } from 'playwright-core'
import { type Browsing, button, field, otherClient, type Shared } from './browser.ts'

const database = 5

export async function show(page: Page, key: string): Promise<void> {
  await page.evaluate(`location.hash = ${JSON.stringify(`#/keys/${key}`)}`)
  await page.getByRole('heading', { name: key, exact: true }).waitFor()
  await field(page, 'Command').waitFor()
}

export async function saveValue(page: Page): Promise<void> {
  await button(page, 'Save').click()
  await button(page, 'Save').and(page.locator(':disabled')).waitFor()
}

export async function finishElement(page: Page, name = 'Save'): Promise<void> {
  await button(page, name).click()
  await page.locator('.element').waitFor({ state: 'detached' })
}

export const editRow = (page: Page, text: string) =>
  button(page.getByRole('row').filter({ hasText: text }), 'Edit').click()
export const conflict = (page: Page) => page.getByRole('alert').filter({ hasText: 'so nothing was written' })

export async function submit(page: Page, line: string): Promise<void> {
  await field(page, 'Command').fill(line)
  await field(page, 'Command').press('Enter')
}

export async function command(page: Page, line: string): Promise<void> {
  await submit(page, line)
  await page
    .locator('.line pre')
    .filter({ hasText: `> ${line}` })
    .waitFor()
}

/** Returns a function that defines a test with the list of keys open, and another client. */
export function keyTest({ open, end }: Browsing, shared: Shared) {
  return (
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
}
