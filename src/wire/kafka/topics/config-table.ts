/**
 * Every topic config of Kafka 2.8 to 4.x, with its type and the value that a topic has if it is not set. Each accepts what any
 * of those versions accepts, because tools such as MirrorMaker 2 copy the configs of a topic and hang if it is not created.
 */
import { produceLimits } from '../../../cluster/node/streams/batch.ts'
import { maintenanceLimits } from '../../../cluster/node/streams/maintenance.ts'

/** Kafka's numbers for the types. */
export const configTypes = { boolean: 1, string: 2, int: 3, long: 5, double: 6, list: 7 } as const

export interface ConfigDefinition {
  readonly type: number
  readonly fallback: string
  /** Completes the sentence "expected …". */
  readonly expected: string
  accepts(value: string): boolean
}

const longMax = 2n ** 63n - 1n

function integer(
  type: number,
  fallback: number | bigint,
  min: number | bigint,
  max: bigint,
): ConfigDefinition {
  return {
    type,
    fallback: String(fallback),
    expected: max === longMax ? `an integer of at least ${min}` : `an integer from ${min} to ${max}`,
    accepts: value => /^[+-]?0*\d{1,19}$/.test(value) && BigInt(value) >= min && BigInt(value) <= max,
  }
}

const int = (fallback: number, min: number, max = 2 ** 31 - 1) =>
  integer(configTypes.int, fallback, min, BigInt(max))
const long = (fallback: number | bigint, min: number | bigint) =>
  integer(configTypes.long, fallback, min, longMax)

function matching(type: number, fallback: string, pattern: RegExp, expected: string): ConfigDefinition {
  return { type, fallback, expected, accepts: value => pattern.test(value) }
}

const boolean = (fallback: boolean) =>
  matching(configTypes.boolean, String(fallback), /^(true|false)$/i, 'true or false')

/** The first choice is the default. */
function oneOf(...choices: string[]): ConfigDefinition {
  return {
    type: configTypes.string,
    fallback: choices[0]!,
    expected: `one of ${choices.join(', ')}`,
    accepts: value => choices.includes(value),
  }
}

export function itemsOf(list: string): string[] {
  return list.trim() === '' ? [] : list.split(',').map(item => item.trim())
}

function listOf(fallback: string, item: RegExp, expected: string): ConfigDefinition {
  return {
    type: configTypes.list,
    fallback,
    expected,
    accepts: value => itemsOf(value).every(each => item.test(each)),
  }
}

const javaDouble = /^[+-]?(\d+(\.\d*)?|\.\d+)(e[+-]?\d+)?[df]?$/i
const replicas = listOf('', /^(\*|\d+:\d+)?$/, 'PARTITION:BROKER pairs, or *')

export const defaultCompactAfterMs = 60_000

/** These change how a topic behaves. */
const applied = {
  'cleanup.policy': listOf('delete', /^(compact|delete)$/, 'delete, compact or both'),
  'compression.type': oneOf('producer', 'uncompressed', 'gzip', 'snappy', 'lz4', 'zstd'),
  'delete.retention.ms': long(maintenanceLimits.deletionMs, 0),
  // The limit of every batch applies too, when one arrives (decode-batch.ts).
  'max.message.bytes': int(produceLimits.batchBytesMax, 0),
  'message.timestamp.after.max.ms': long(longMax, 0),
  'message.timestamp.before.max.ms': long(longMax, 0),
  'message.timestamp.difference.max.ms': long(longMax, 0),
  'message.timestamp.type': oneOf('CreateTime', 'LogAppendTime'),
  'min.compaction.lag.ms': long(defaultCompactAfterMs, 0),
  // It cannot exceed the majority that acknowledges every write (configs.ts).
  'min.insync.replicas': int(1, 1),
  'retention.bytes': long(-1, -longMax - 1n),
  'retention.ms': long(-1, -1),
}

/** These tune Kafka's own storage and replication. Applications often set them, so they are stored without effect. */
const stored = {
  'compression.gzip.level': int(-1, -1, 9),
  'compression.lz4.level': int(9, 1, 17),
  'compression.zstd.level': int(3, -131_072, 22),
  'file.delete.delay.ms': long(60_000, 0),
  'flush.messages': long(longMax, 0),
  'flush.ms': long(longMax, 0),
  'follower.replication.throttled.replicas': replicas,
  'index.interval.bytes': int(4_096, 0),
  'leader.replication.throttled.replicas': replicas,
  'local.retention.bytes': long(-2, -2),
  'local.retention.ms': long(-2, -2),
  'max.compaction.lag.ms': long(longMax, 1),
  'message.downconversion.enable': boolean(true),
  'message.format.version': matching(
    configTypes.string,
    '3.0-IV1',
    /^\d+(\.\d+)+(-IV\d+)?$/,
    'a version of Kafka',
  ),
  'min.cleanable.dirty.ratio': {
    type: configTypes.double,
    fallback: '0.5',
    expected: 'a number from 0 to 1',
    accepts: (value: string) =>
      javaDouble.test(value) && Number.parseFloat(value) >= 0 && Number.parseFloat(value) <= 1,
  },
  preallocate: boolean(false),
  'remote.log.copy.disable': boolean(false),
  'remote.log.delete.on.disable': boolean(false),
  'remote.storage.enable': boolean(false),
  'segment.bytes': int(2 ** 30, 14),
  'segment.index.bytes': int(10 * 2 ** 20, 0),
  'segment.jitter.ms': long(0, 0),
  'segment.ms': long(7 * 24 * 3_600_000, 1),
  'unclean.leader.election.enable': boolean(false),
}

/** Sorted by name. */
export const configTable: ReadonlyMap<string, ConfigDefinition> = new Map(
  Object.entries({ ...applied, ...stored }).sort(([a], [b]) => (a < b ? -1 : 1)),
)

export function documentationOf(name: string): string {
  const effect = name in applied ? '' : ' It is stored, but has no effect in Roundhouse.'
  return `Accepts ${configTable.get(name)!.expected}.${effect}`
}

/** The irregular names of the broker configs that supply a topic's defaults. Null if Kafka has none. */
const brokerNames: Readonly<Record<string, string | null>> = {
  'delete.retention.ms': 'log.cleaner.delete.retention.ms',
  'file.delete.delay.ms': 'log.segment.delete.delay.ms',
  'flush.messages': 'log.flush.interval.messages',
  'flush.ms': 'log.flush.interval.ms',
  'follower.replication.throttled.replicas': null,
  'leader.replication.throttled.replicas': null,
  'max.compaction.lag.ms': 'log.cleaner.max.compaction.lag.ms',
  'max.message.bytes': 'message.max.bytes',
  'min.cleanable.dirty.ratio': 'log.cleaner.min.cleanable.ratio',
  'min.compaction.lag.ms': 'log.cleaner.min.compaction.lag.ms',
  'min.insync.replicas': 'min.insync.replicas',
  'segment.index.bytes': 'log.index.size.max.bytes',
  'segment.jitter.ms': 'log.roll.jitter.ms',
  'segment.ms': 'log.roll.ms',
  'unclean.leader.election.enable': 'unclean.leader.election.enable',
}

/** Returns the broker config that a topic config overrides, if there is one. */
export function brokerNameOf(name: string): string | null {
  if (name in brokerNames) return brokerNames[name]!
  if (name.startsWith('remote.')) return null
  return name.startsWith('compression.') ? name : `log.${name}`
}
