/**
 * Translates the positions in a stack trace from the bundled program to its source files. With `--enable-source-maps`, Node.js would
 * parse every map at each start, so a map is read here when a trace first needs it.
 */
import { readFileSync } from 'node:fs'

interface SourceLines {
  readonly sources: readonly string[]
  /** For each generated line, a triple wherever the source line changes: generated column, index in `sources`, source line. */
  readonly lines: readonly (readonly number[])[]
}

const bundledPosition = /(file:\/\/[^\s:]*\/)([\w-]+\.js):(\d+):(\d+)/g
const base64 = 'ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/'
/** The folder of this module, which in the bundle is that of all modules. */
const ownFolder = new URL('.', import.meta.url).href
/** The source maps that have been read, at most one for each file of the bundle. */
const maps = new Map<string, SourceLines>()

/** Never throws. A position without a readable map stays as it is. */
export function sourceStack(stack: string, bundleFolder = ownFolder): string {
  return stack.replace(
    bundledPosition,
    (position, folder: string, name: string, line: string, column: string) => {
      // The stack includes the error's message, which may quote a client. Such text must not make this code read a file outside the bundle.
      const map = folder === bundleFolder ? mapOf(folder + name) : null
      const triples = map?.lines[Number(line) - 1] ?? []
      if (map === null || triples.length === 0) return position
      let at = 0
      while (at + 3 < triples.length && triples[at + 3]! < Number(column)) at += 3
      return `${map.sources[triples[at + 1]!]}:${triples[at + 2]! + 1}`
    },
  )
}

function mapOf(url: string): SourceLines | null {
  if (maps.has(url)) return maps.get(url)!
  try {
    const { sources, mappings } = JSON.parse(readFileSync(new URL(`${url}.map`), 'utf8')) as {
      sources: string[]
      mappings: string
    }
    const map = { sources: sources.map(path => path.replace(/^(\.\.\/)+/, '')), lines: decode(mappings) }
    maps.set(url, map)
    return map
  } catch {
    return null
  }
}

/** Decodes the `mappings` of a source map (ECMA-426). Each field of a segment is the difference from the previous segment. */
function decode(mappings: string): number[][] {
  const fields = [0, 0, 0, 0, 0]
  return mappings.split(';').map(text => {
    const triples: number[] = []
    fields[0] = 0
    for (const segment of text === '' ? [] : text.split(',')) {
      for (let at = 0, field = 0, value = 0, shift = 0; at < segment.length; at++) {
        const digit = base64.indexOf(segment[at]!)
        value |= (digit & 31) << shift
        shift += 5
        if (digit >= 32) continue
        fields[field++]! += value & 1 ? -(value >>> 1) : value >>> 1
        value = shift = 0
      }
      if (triples.at(-2) !== fields[1] || triples.at(-1) !== fields[2])
        triples.push(fields[0]!, fields[1]!, fields[2]!)
    }
    return triples
  })
}
