/** Finds a real browser through the CHROMIUM variable or in PATH. */
import { accessSync, constants } from 'node:fs'
import { delimiter, join } from 'node:path'
import { type Browser, chromium } from 'playwright-core'

const names = ['chromium', 'chromium-browser', 'google-chrome', 'google-chrome-stable']

export function findChromium(): string | null {
  const { CHROMIUM, PATH = '' } = process.env
  const locations = PATH.split(delimiter).flatMap(folder => names.map(name => join(folder, name)))
  return [...(CHROMIUM ? [CHROMIUM] : []), ...locations].find(isProgram) ?? null
}

function isProgram(path: string): boolean {
  try {
    accessSync(path, constants.X_OK)
    return true
  } catch {
    return false
  }
}

/** Launches a browser that contacts only the nodes. By default it would check for updates and look up names. */
export function openChromium(executablePath: string): Promise<Browser> {
  const quiet = ['background-networking', 'component-update', 'sync', 'quic', 'gpu']
  return chromium.launch({
    executablePath,
    args: ['--no-first-run', ...quiet.map(each => `--disable-${each}`)],
  })
}
