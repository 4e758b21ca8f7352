/** Compares the keys of two servers or clusters by digests, so that its memory does not depend on their sizes. */
import { createHash } from 'node:crypto'
import type { KeyPart } from '../backup/restore/key-writer.ts'
import { type Bytes, toLatin1 } from '../lib/bytes.ts'
import { pack, unpack } from '../lib/packed.ts'
import { isReserved } from './follow/ledger.ts'
import type { Difference, KeyReader } from './source.ts'

/** Redis 6 reports only the remaining time of a key. */
const expiryToleranceMs = 1_000
const digestBytes = 6

interface Summary {
  readonly type: string
  elements: number
  /** The sum of the elements' hashes, which does not depend on their order. */
  digest: number
  expiresAtMs: number | null
}

/** A string is the reason why the key cannot be read. */
type Found = Summary | string | undefined

/** `onKeys` receives the number of source keys in each page. */
export async function* keyDifferences(
  source: KeyReader,
  destination: KeyReader,
  database: number,
  onKeys: (count: number) => void,
): AsyncGenerator<Difference> {
  const compare = async (names: readonly Buffer[]) => {
    const [from, to] = await Promise.all(
      [source, destination].map(side => summariesOf(side, database, names)),
    )
    return names.flatMap(name => {
      const found = differenceOf(from!.get(toLatin1(name)), to!.get(toLatin1(name)))
      return found === null ? [] : [{ kind: 'key', database, name, ...found }]
    })
  }
  const ordinary = (names: readonly Buffer[]) => names.filter(name => !isReserved(database, name))
  for await (const page of source.scan(database)) {
    const names = ordinary(page)
    // A key may expire between the two reads, and a scan of a large key may repeat elements, so differences are confirmed.
    yield* await compare((await compare(names)).map(({ name }) => name))
    onKeys(names.length)
  }
  for await (const page of destination.scan(database))
    yield* await compare(await source.missing(database, ordinary(page)))
}

function differenceOf(from: Found, to: Found): Pick<Difference, 'how' | 'detail'> | null {
  if (typeof from === 'string' || typeof to === 'string')
    return {
      how: to === undefined ? 'missing' : 'different',
      detail: `a key ${typeof from === 'string' ? from : to}`,
    }
  if (from === undefined) return to === undefined ? null : { how: 'extra' }
  if (to === undefined) return { how: 'missing' }
  const both = (text: (side: Summary) => string) =>
    ({ how: 'different', detail: `${text(from)} in the source, ${text(to)} in the destination` }) as const
  if (from.type !== to.type) return both(({ type }) => type)
  if (from.digest !== to.digest) return { how: 'different', detail: `the contents of the ${from.type}` }
  if (Math.abs((from.expiresAtMs ?? 0) - (to.expiresAtMs ?? 0)) <= expiryToleranceMs) return null
  return both(({ expiresAtMs }) => (expiresAtMs === null ? 'no expiry' : `expiry at ${expiresAtMs} ms`))
}

async function summariesOf(reader: KeyReader, database: number, names: readonly Buffer[]) {
  const found = new Map<string, Found>()
  let summary: Summary
  if (names.length > 0)
    await reader.read(database, names, {
      add: async part => {
        if (part.isFirst) summary = { type: part.type, elements: 0, digest: 0, expiresAtMs: null }
        addPart(summary, part)
        if (part.isLast) found.set(toLatin1(part.key), summary)
      },
      abandon: async () => {},
      leaveOut: (key, reason) => found.set(toLatin1(key), reason),
    })
  return found
}

function addPart(summary: Summary, { type, elements, expiresAtMs }: KeyPart): void {
  const step = type === 'hash' ? 3 : type === 'zset' ? 2 : 1
  for (let at = 0; at < elements.length; at += step) {
    const parts = type === 'stream' ? withoutTimes(unpack(elements[at]!)) : elements.slice(at, at + step)
    if (type === 'list') parts.push(Buffer.from(String(summary.elements++)))
    // A score has several spellings.
    if (type === 'zset')
      parts[0] = Buffer.from(String(Number(toLatin1(parts[0]!).replace('inf', 'Infinity'))))
    const hash = createHash('sha1').update(pack(parts).bytes).digest().readUIntBE(0, digestBytes)
    summary.digest = (summary.digest + hash) % 2 ** (8 * digestBytes)
  }
  summary.expiresAtMs = expiresAtMs
}

/** The times of consumers and pending entries may be computed from idle times, so they differ between reads. */
function withoutTimes(item: Bytes[]): Bytes[] {
  const kind = toLatin1(item[0]!)
  if (kind === 'consumer') return item.slice(0, 3)
  return kind === 'pending' ? item.filter((_, i) => i !== 4) : item
}
