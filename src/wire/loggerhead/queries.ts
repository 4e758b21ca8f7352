import { degreesText } from '../../core/commands/geo/arguments.ts'
import { eastwards } from '../../core/geometry/area.ts'
import { limits } from '../../core/keyspace/limits.ts'
import { parseFloat64 } from './numbers.ts'

/**
 * A parsed Loggerhead query. Words are separated by single spaces, and IDs and namespaces can contain any other bytes.
 * Errors use Loggerhead's texts.
 */
export type Query =
  /** A query that maps to one command. */
  | { readonly kind: 'save' | 'delete' | 'get'; readonly command: string; readonly args: readonly Buffer[] }
  /** An area query. `box` holds the arguments of GEO.WITHIN. */
  | { readonly kind: 'area'; readonly namespace: Buffer; readonly box: readonly string[] }
  /** A subscription to the objects saved in an area. With `hasDump`, the current objects are sent first. */
  | {
      readonly kind: 'subscription'
      readonly id: Buffer
      readonly hasDump: boolean
      readonly namespace: Buffer
      readonly box: readonly string[]
    }
  /** A response that needs no command, such as an error. */
  | { readonly kind: 'response'; readonly lines: string }

export type PortKind = 'read' | 'write'

const respondWith = (line: string): Query => ({ kind: 'response', lines: `1.0,${line}\n` })
const reject = (words: string) => respondWith(`"${words}"`)
export const invalidQuery = reject('invalid query')
const notFound = respondWith('done')

export function readQuery(line: Buffer, port: PortKind): Query {
  const words = wordsOf(line)
  const subcommand = `${words[0]!.toString('latin1')}/${words.length}`
  if (port === 'write' && subcommand === 'SAVE/5') return save(words)
  if (port === 'write' && subcommand === 'DELETE/3')
    return isName(words)
      ? { kind: 'delete', command: 'GEO.DELETE', args: words.slice(1) }
      : respondWith('deleted')
  if (port === 'read' && subcommand === 'GET/3')
    return isName(words) ? { kind: 'get', command: 'GEO.GET', args: words.slice(1) } : respondWith('done')
  if (port === 'read' && subcommand === 'POLY/6') return poly(words)
  if (port === 'read' && subcommand === 'SUBPOLY/8') return subscription(words)
  return invalidQuery
}

function wordsOf(line: Buffer): Buffer[] {
  const words: Buffer[] = []
  let from = 0
  // No query has more words, so the rest need not be split to find it invalid.
  for (let at = line.indexOf(32); at !== -1 && words.length < 8; at = line.indexOf(32, from)) {
    words.push(line.subarray(from, at))
    from = at + 1
  }
  words.push(line.subarray(from))
  return words
}

/** Whether the second and third words are a valid namespace and ID. */
function isName([, namespace, id]: readonly Buffer[]): boolean {
  const isWithin = (name: Buffer, bytesMax: number) => name.length > 0 && name.length <= bytesMax
  return isWithin(namespace!, limits.namespaceBytesMax) && isWithin(id!, limits.keyBytesMax)
}

function save(words: readonly Buffer[]): Query {
  const [, namespace, id, ...texts] = words as [Buffer, Buffer, Buffer, Buffer, Buffer]
  const degrees: number[] = []
  for (const [i, name] of ['latitude', 'longitude'].entries()) {
    const value = parseFloat64(texts[i]!.toString('latin1'))
    if (value === undefined) return reject(`Invalid float64 value for ${name}`)
    degrees.push(value)
  }
  const [latitude, longitude] = degrees as [number, number]
  if (Math.abs(latitude) > 90) return reject('invalid latitude')
  if (Math.abs(longitude) > 180) return reject('invalid longitude')
  if (id.length === 0) return reject('location id is required')
  if (namespace.length === 0) return reject('namespace is required')
  if (id.length > limits.keyBytesMax) return reject(`location id is longer than ${limits.keyBytesMax} bytes`)
  if (namespace.length > limits.namespaceBytesMax)
    return reject(`namespace is longer than ${limits.namespaceBytesMax} bytes`)
  return {
    kind: 'save',
    command: 'GEO.SAVE',
    args: [namespace, id, ...degrees.map(value => Buffer.from(degreesText(value)))],
  }
}

function subscription([subcommand, namespace, id, dump, ...numbers]: readonly Buffer[]): Query {
  const hasDump = dump!.toString('latin1')
  if (id!.length === 0 || (hasDump !== 'true' && hasDump !== 'false')) return invalidQuery
  const area = poly([subcommand!, namespace!, ...numbers])
  if (area.kind === 'area') return { ...area, kind: 'subscription', id: id!, hasDump: hasDump === 'true' }
  // No object can be in this area.
  return area === notFound ? respondWith('subscribed') : area
}

function poly(words: readonly Buffer[]): Query {
  const degrees: number[] = []
  for (const [i, name] of ['latitude1', 'longitude1', 'latitude2', 'longitude2'].entries()) {
    const value = parseFloat64(words[2 + i]!.toString('latin1'))
    if (value === undefined) return reject(`Invalid float64 value for ${name}`)
    degrees.push(value)
  }
  const [latitude1, longitude1, latitude2, longitude2] = degrees as [number, number, number, number]
  const [south, north] = [Math.min(latitude1, latitude2), Math.max(latitude1, latitude2)]
  const namespace = words[1]!
  const isNowhere = south > 90 || north < -90
  if (isNowhere || namespace.length === 0 || namespace.length > limits.namespaceBytesMax) return notFound
  const [west, east] = eastwards([longitude1, longitude2])
  const box = [Math.max(-90, south), west, Math.min(90, north), east]
  return { kind: 'area', namespace, box: ['BOX', ...box.map(degreesText)] }
}
