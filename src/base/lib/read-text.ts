import { readFileSync } from 'node:fs'

/** Returns null if the file cannot be read, as those in /proc cannot on other systems than Linux. */
export function tryReadText(path: string): string | null {
  try {
    return readFileSync(path, 'utf8')
  } catch {
    return null
  }
}
