import { invalid } from '../../../base/errors.ts'
import { type Bytes, equalBytes, fromUtf8, quote, toLatin1, toUtf8 } from '../../../base/lib/bytes.ts'
import type { Shape } from '../../geometry/area.ts'
import { type FenceEvent, fenceEvents } from '../../keyspace/geo/fences.ts'
import type { Command } from '../command.ts'
import { rejectSyntax } from '../shared/errors.ts'
import { checkNamespace, readShape } from './arguments.ts'

/** A geofence to create. The fence commands run against the catalog, not on a shard (node/geo/fences.ts). */
export interface FenceRequest {
  /** One character per byte. */
  readonly namespace: string
  readonly name: string
  readonly stream: string
  readonly shape: Shape
  readonly detect: readonly FenceEvent[]
  readonly isInitial: boolean
}

const nameBytesMax = 255

/** The part of the definition that all fence commands share. */
export const catalogCommand = {
  keys: 'catalogue',
  mayBeAtomic: false,
  run: (): never => {
    throw invalid('fence in an entry', 'a call of its own')
  },
} satisfies Partial<Command>

/** Throws INVALID_ARGUMENT, TOO_LARGE. */
export function readFenceName(namespace: Bytes, name: Bytes): Pick<FenceRequest, 'namespace' | 'name'> {
  checkNamespace(namespace)
  const text = toUtf8(name)
  const isText = equalBytes(fromUtf8(text), name) && !/\p{Cc}/u.test(text)
  if (!isText || name.length === 0 || name.length > nameBytesMax)
    throw invalid(
      `name of a fence ${quote(name)}`,
      `1 to ${nameBytesMax} bytes of UTF-8 without control characters`,
    )
  return { namespace: toLatin1(namespace), name: text }
}

/** Throws SYNTAX, INVALID_ARGUMENT, TOO_LARGE. */
export function readFenceRequest([
  namespace,
  name,
  stream,
  kind,
  ...words
]: readonly Bytes[]): FenceRequest & {
  /** True if the stream gets a partition in each shard where it has none. */
  readonly isSpread: boolean
} {
  let end = 0
  while (end < words.length && !/^(detect|initial|spread)$/i.test(toLatin1(words[end]!))) end++
  const shape = readShape(toLatin1(kind!).toUpperCase(), words.slice(0, end))
  let detect: readonly FenceEvent[] = fenceEvents
  let isInitial = false
  let isSpread = false
  for (let at = end; at < words.length; at++) {
    const option = toLatin1(words[at]!).toUpperCase()
    if (option === 'INITIAL') isInitial = true
    else if (option === 'SPREAD') isSpread = true
    else if (option === 'DETECT') detect = readEvents(words[++at])
    else rejectSyntax(`unexpected argument ${quote(words[at]!)}`)
  }
  const request = { stream: toUtf8(stream!), shape, detect, isInitial, isSpread }
  return { ...readFenceName(namespace!, name!), ...request }
}

function readEvents(bytes: Bytes | undefined): readonly FenceEvent[] {
  const names = bytes === undefined ? [] : toLatin1(bytes).toLowerCase().split(',')
  const found = fenceEvents.filter(event => names.includes(event))
  if (found.length === 0 || found.length !== new Set(names).size)
    rejectSyntax('DETECT needs one or more of enter,exit,inside')
  return found
}
