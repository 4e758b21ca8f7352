/** Compares the keys of two servers or clusters by digests, so that its memory does not depend on their sizes. */
import { createHash } from 'node:crypto'
import { isDeepStrictEqual } from 'node:util'
import { hasCode } from '../../base/errors.ts'
import { toLatin1 } from '../../base/lib/bytes.ts'
import type { KeyPart } from '../restore/key-writer.ts'
import { isReserved } from './follow/ledger.ts'
import { forEachItem, type Strictness } from './items.ts'
import type { Difference, KeyReader, Retry } from './source.ts'

/** Redis 6 reports only the remaining time of a key. */
const expiryToleranceMs = 1_000
const digestBytes = 6

interface Summary {
  readonly type: string
  readonly elements: number
  /** The sum of the elements' hashes, which does not depend on their order. */
  readonly digest: number
  readonly expiresAtMs: number | null
}

/** A string is the reason why the key cannot be read. */
type Found = Summary | string | undefined

/** `onKeys` receives the number of source keys in each page. */
export async function* keyDifferences(
  source: KeyReader,
  destination: KeyReader,
  database: number,
  retry: Retry,
  onKeys: (count: number) => void,
): AsyncGenerator<Difference> {
  const compare = (names: readonly Buffer[]) =>
    retry(() => differencesAmong(source, destination, database, names))
  const ordinary = (names: readonly Buffer[]) => names.filter(name => !isReserved(database, name))
  for await (const page of source.scan(database, retry)) {
    const names = ordinary(page)
    // A key may expire between the two reads, and a scan of a large key may repeat elements, so differences are confirmed.
    yield* await compare((await compare(names)).map(({ name }) => name))
    onKeys(names.length)
  }
  for await (const page of destination.scan(database, retry))
    yield* await compare(await retry(() => source.missing(database, ordinary(page))))
}

export async function differencesAmong(
  source: KeyReader,
  destination: KeyReader,
  database: number,
  names: readonly Buffer[],
): Promise<Difference[]> {
  const [from, to] = await Promise.all([source, destination].map(side => readableIn(side, database, names)))
  return names.flatMap(name => {
    const found = differenceOf(from!.get(toLatin1(name)), to!.get(toLatin1(name)))
    return found === null ? [] : [{ kind: 'key', database, name, ...found }]
  })
}

/** Returns the whole keys among `parts` that the destination does not have exactly. */
export async function differingParts(destination: KeyReader, database: number, parts: readonly KeyPart[]) {
  const names = parts.map(({ key }) => key)
  const found = await summariesOf(destination, database, names, 'exact', () => {})
  return parts.filter(
    part => !isDeepStrictEqual(found.get(toLatin1(part.key)), withPart(null, part, 'exact')),
  )
}

function differenceOf(from: Found, to: Found): Pick<Difference, 'how' | 'detail'> | null {
  if (typeof from === 'string' || typeof to === 'string')
    return {
      how: to === undefined ? 'missing' : 'different',
      detail: `a key ${typeof from === 'string' ? from : to}`,
    }
  // The source's clock may be ahead, so that a key has expired only there.
  const isDue = (to?.expiresAtMs ?? Number.POSITIVE_INFINITY) <= Date.now() + expiryToleranceMs
  if (from === undefined) return to === undefined || isDue ? null : { how: 'extra' }
  if (to === undefined) return { how: 'missing' }
  const both = (text: (side: Summary) => string) =>
    ({ how: 'different', detail: `${text(from)} in the source, ${text(to)} in the destination` }) as const
  if (from.type !== to.type) return both(({ type }) => type)
  if (from.digest !== to.digest) return { how: 'different', detail: `the contents of the ${from.type}` }
  if (Math.abs((from.expiresAtMs ?? 0) - (to.expiresAtMs ?? 0)) <= expiryToleranceMs) return null
  return both(({ expiresAtMs }) => (expiresAtMs === null ? 'no expiry' : `expiry at ${expiresAtMs} ms`))
}

/** One unreadable key makes a whole read fail, so the others are found by halving. */
async function readableIn(
  reader: KeyReader,
  database: number,
  names: readonly Buffer[],
): Promise<Map<string, Found>> {
  try {
    return await summariesOf(reader, database, names, 'observable')
  } catch (error) {
    if (!hasCode(error, 'DAMAGED_KEY', 'REPLY_TOO_LARGE')) throw error
    const half = names.length >> 1
    if (half === 0) return new Map([[toLatin1(names[0]!), `that cannot be read: ${error.message}`]])
    const first = await readableIn(reader, database, names.slice(0, half))
    return new Map([...first, ...(await readableIn(reader, database, names.slice(half)))])
  }
}

async function summariesOf(
  reader: KeyReader,
  database: number,
  names: readonly Buffer[],
  strictness: Strictness,
  defer?: () => void,
) {
  const found = new Map<string, Found>()
  let summary: Summary | null = null
  if (names.length > 0)
    await reader.read(database, names, {
      add: async part => {
        summary = withPart(part.isFirst ? null : summary, part, strictness)
        if (part.isLast) found.set(toLatin1(part.key), summary)
      },
      abandon: async () => {},
      leaveOut: (key, reason) => found.set(toLatin1(key), reason),
      ...(defer && { defer }),
    })
  return found
}

function withPart(before: Summary | null, part: KeyPart, strictness: Strictness): Summary {
  let { elements, digest } = before ?? { elements: 0, digest: 0 }
  forEachItem(part, strictness, (name, value) => {
    const text = `${part.type === 'list' ? elements++ : name.length} ${name}${value}`
    const hash = createHash('sha1').update(text, 'latin1').digest().readUIntBE(0, digestBytes)
    digest = (digest + hash) % 2 ** (8 * digestBytes)
  })
  return { type: part.type, elements, digest, expiresAtMs: part.expiresAtMs }
}
