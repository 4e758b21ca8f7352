import { type Bytes, toLatin1 } from '../../../base/lib/bytes.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import { limits } from '../../keyspace/limits.ts'
import { idBytes } from '../../keyspace/redis-streams/ids.ts'
import { Stream } from '../../keyspace/redis-streams/stream.ts'
import { type ScannedType, scanElements } from '../../keyspace/scan.ts'
import { read } from '../command.ts'
import { rejectOptions, rejectSyntax } from '../shared/errors.ts'
import { parseSafeInteger } from '../shared/integer.ts'
import { count, nil } from '../shared/replies.ts'

const samplesDefault = 5

/** For tools that look for the largest keys. As in Redis, the size of a collection is extrapolated from a sample. */
export const memory = read({
  name: 'MEMORY',
  summary: 'Returns the approximate size of a key and its value in bytes',
  usage: 'USAGE key [SAMPLES count]',
  returns: 'maybeInteger',
  arity: { min: 2, max: 4 },
  keys: 'second',
  redis: { since: '4.0.0', group: 'server', reply: 'integer', subcommands: ['USAGE'] },
  check([description, , ...options]) {
    if (toLatin1(description!).toUpperCase() !== 'USAGE')
      rejectOptions(`unknown subcommand '${toLatin1(description!.subarray(0, 64))}'. Try MEMORY HELP.`)
    samplesOf(options)
  },
  run(keyspace, [, key, ...options]) {
    if (!keyspace.has(key!)) return nil
    return count(key!.length + bytesHeld(keyspace, key!, samplesOf(options)))
  },
})

/** Throws SYNTAX. */
function samplesOf(options: readonly Bytes[]): number {
  if (options.length === 0) return samplesDefault
  const [name, value] = options
  const samples = value === undefined ? undefined : parseSafeInteger(value)
  if (toLatin1(name!).toUpperCase() !== 'SAMPLES' || samples === undefined || samples < 0)
    rejectSyntax('expected SAMPLES and a number')
  // 0 means all elements, up to the limit of one command.
  return samples === 0 ? limits.rowsVisitedMax : Math.min(samples, limits.rowsVisitedMax)
}

export function bytesHeld(keyspace: Keyspace, key: Bytes, samples: number): number {
  const type = keyspace.type(key)
  switch (type) {
    case 'list': {
      const elements = keyspace.lists.range(key, 0, samples - 1).values()
      return scaled(
        elements.map(({ length }) => length),
        keyspace.lists.count(key),
      )
    }
    case 'hash':
      return scaled(sample(keyspace, key, type, samples), keyspace.hashes.count(key))
    case 'set':
      return scaled(sample(keyspace, key, type, samples), keyspace.sets.count(key))
    case 'zset':
      return scaled(sample(keyspace, key, type, samples), keyspace.sortedSets.count(key))
    case 'stream': {
      const stream = Stream.find(keyspace.keys, key)!
      const { length } = stream.header
      const sizes = Array.from(stream.entries(0, Math.min(samples, length)), ({ fields }) =>
        fields.reduce((sum, field) => sum + field.length, idBytes),
      )
      return scaled(sizes, length)
    }
    default:
      return keyspace.getParts(key).length
  }
}

function sample(keyspace: Keyspace, key: Bytes, type: ScannedType, samples: number): number[] {
  const page = { rowsMax: samples, isExhausted: () => false }
  return scanElements(keyspace.keys, key, type, null, page, () => true)
    .items.slice(0, samples)
    .map(({ name, value }) => name.length + (typeof value === 'number' ? 8 : (value?.length ?? 0)))
}

function scaled(samples: readonly number[], elements: number): number {
  const bytes = samples.reduce((sum, each) => sum + each, 0)
  return samples.length === 0 ? 0 : Math.round((bytes / samples.length) * elements)
}
