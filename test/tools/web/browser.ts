/** One browser for all tests of the web UI, and the reports of what should not happen in it. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { resolve } from 'node:path'
import { after, before } from 'node:test'
import type { Browser, BrowserContextOptions, Locator, Page } from 'playwright-core'
import type { JsonBytes } from '../../../src/base/api/json/bytes.ts'
import type { Cluster } from '../../support/cluster-harness.ts'
import { openChromium } from './chromium.ts'

export const phone = { viewport: { width: 390, height: 844 } } as const

export interface Browsing {
  /** `address` is `host:port`, or an origin. */
  readonly open: (address: string, hash?: string, options?: BrowserContextOptions) => Promise<Page>
  /** Closes the page, and fails on unexpected events. The browser reports each failed request, which `expected` can match. */
  readonly end: (page: Page, expected?: RegExp) => Promise<void>
}

export type Shared = ReturnType<typeof Cluster.shared>

const awaitingDialog = new WeakSet<Page>()

/** Call it inside a `describe`. */
export function sharedBrowser(program: string | null): Browsing {
  let browser: Browser
  /** Errors, dialogs and requests to other hosts. */
  const mishaps = new WeakMap<Page, string[]>()
  before(async () => {
    execFileSync(process.execPath, [resolve(import.meta.dirname, '../../../scripts/build-web-ui.mjs')])
    browser = await openChromium(program!)
  })
  after(() => browser?.close())
  return {
    async open(address, hash = '', options = {}) {
      const origin = address.includes('://') ? address : `http://${address}`
      const context = await browser.newContext({ viewport: { width: 1280, height: 800 }, ...options })
      context.setDefaultTimeout(60_000)
      const page = await context.newPage()
      const seen: string[] = []
      mishaps.set(page, seen)
      page.on('pageerror', error => seen.push(String(error)))
      page.on('dialog', dialog => {
        if (awaitingDialog.delete(page)) return
        seen.push(`dialog ${dialog.message()}`)
        void dialog.dismiss()
      })
      page.on('console', message => message.type() === 'error' && seen.push(message.text()))
      page.on('request', request => new URL(request.url()).origin !== origin && seen.push(request.url()))
      await page.goto(`${origin}/${hash}`)
      return page
    },
    async end(page, expected) {
      await page.context().close()
      assert.deepEqual(
        mishaps.get(page)!.filter(each => !expected?.test(each)),
        [],
      )
    },
  }
}

/** Sends a request as another client would, and returns the JSON of the response. */
export async function request(
  address: string,
  method: string,
  path: string,
  body?: unknown,
): Promise<unknown> {
  const lines = Array.isArray(body) ? body : [body]
  const response = await fetch(`http://${address}${path}`, {
    method,
    ...(body !== undefined && {
      headers: { 'content-type': 'application/json' },
      body: lines.map(line => JSON.stringify(line)).join('\n'),
    }),
  })
  const text = await response.text()
  assert.ok(response.ok, text)
  return text === '' ? null : JSON.parse(text)
}

/** Returns a function that runs a command as another client, and returns its reply. */
export function otherClient(address: string, database = 0): (...command: JsonBytes[]) => Promise<unknown> {
  return async (...command) =>
    ((await request(address, 'POST', `/command?database=${database}`, { command })) as { reply: unknown })
      .reply
}

export const button = (within: Page | Locator, name: string) =>
  within.getByRole('button', { name, exact: true })
export const field = (page: Page, name: string) => page.getByRole('textbox', { name, exact: true })

/** Pastes through the browser's clipboard, at the caret. */
export async function paste(target: Locator, text: string): Promise<void> {
  const page = target.page()
  await page.context().grantPermissions(['clipboard-read', 'clipboard-write'])
  await target.focus()
  await page.evaluate(`navigator.clipboard.writeText(${JSON.stringify(text)})`)
  await target.press('ControlOrMeta+V')
}

/** Expects `action` to open a dialog, and returns its message. */
export async function respond(
  page: Page,
  choice: 'accept' | 'dismiss',
  action: () => Promise<unknown>,
): Promise<string> {
  awaitingDialog.add(page)
  const shown = page.waitForEvent('dialog').then(dialog => dialog[choice]().then(() => dialog.message()))
  return (await Promise.all([shown, action()]))[0]
}

export async function assertFits(page: Page): Promise<void> {
  assert.ok(await page.evaluate('document.documentElement.scrollWidth <= innerWidth'))
}
