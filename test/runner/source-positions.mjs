/**
 * Translates positions in compiled files (bundle.mjs) to their sources when they are printed. With `--enable-source-maps`,
 * every test process would parse megabytes of source maps at startup, although only a failure needs them.
 */
import { existsSync, readFileSync } from 'node:fs'
import { SourceMap } from 'node:module'
import { dirname, resolve } from 'node:path'
import { fileURLToPath } from 'node:url'

const position = /(file:\/\/[^\s()"]+?\.js):(\d+):(\d+)/g
const maps = new Map()

function mapOf(file) {
  const path = `${file}.map`
  if (!maps.has(path))
    maps.set(path, existsSync(path) ? new SourceMap(JSON.parse(readFileSync(path, 'utf8'))) : null)
  return maps.get(path)
}

/** Positions without a source map stay as they are. */
export function withSourcePositions(text) {
  return text.replace(position, (compiled, url, line, column) => {
    if (!url.includes('/roundhouse-tests/')) return compiled
    const file = fileURLToPath(url)
    // Stack traces count from 1, and source maps from 0.
    const entry = mapOf(file)?.findEntry(line - 1, column - 1)
    if (entry?.originalSource === undefined) return compiled
    const source = resolve(dirname(file), entry.originalSource)
    return `${source}:${entry.originalLine + 1}:${entry.originalColumn + 1}`
  })
}
