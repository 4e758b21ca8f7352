/** Random rounds of calls to one shard. Their results do not depend on how the shard batches them. */

import { isError } from '../../../../src/base/errors.ts'
import { supportedLevel } from '../../../../src/base/feature-levels.ts'
import { emptyBytes, fromLatin1, toLatin1 } from '../../../../src/base/lib/bytes.ts'
import { pack } from '../../../../src/base/lib/packed.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import type { Operation } from '../../../../src/core/commands/machine/envelope.ts'
import { keysOf } from '../../../../src/core/commands/shared/scatter.ts'
import { commands, parseCall } from '../../../../src/core/commands/table.ts'
import { encodeCommit } from '../../../../src/core/commands/transactions/messages.ts'
import { encodeRecord } from '../../../../src/core/keyspace/streams/record.ts'
import { randomCall } from '../../../core/commands/redis/random-calls.ts'
import { sessionId } from '../../../core/commands/shard.ts'
import { script } from '../leader.ts'

export interface Round {
  readonly nowMs: number
  readonly database: number
  /** These are sent at once. Each is a command, a transaction or a script. */
  readonly writes: readonly (readonly Operation[])[]
  /** These form one entry of feature level 9, whose draws every replica repeats. */
  readonly draws: readonly Operation[]
  /** These follow one by one: reads, and calls that take several steps. */
  readonly calls: readonly Operation[]
}

export const startMs = 1_700_000_000_000
export const largeValues = { count: 48, bytes: 512 * 1024 } as const

const record = encodeRecord({
  value: fromLatin1('r'.repeat(300)),
  key: fromLatin1('k'),
  headers: [],
  type: 0,
})
const shape = { kind: 'circle', latitude: 0, longitude: 0, meters: 200_000 }
const events = { stream: 3, partition: 0, key: 'events/0' }
const member = { member: 'm', instance: null }
const words: Readonly<Record<string, string>> = {
  RECORD: toLatin1(record),
  RECORDS: toLatin1(pack([record, record, record]).bytes),
  FENCES: JSON.stringify([
    { id: 1, namespace: 'n', name: 'f', shape, detect: ['enter', 'exit'], isInitial: false, events },
  ]),
  // It has the fields of all requests.
  JSON: JSON.stringify({
    ...member,
    admission: 'new',
    clientId: 'c',
    host: 'h',
    sessionMs: 900_000,
    rebalanceMs: 900_000,
    delayMs: 0,
    protocolType: 'consumer',
    protocols: [{ name: 'range', metadata: '' }],
    reads: [],
    allowed: [],
    generation: 1,
    assignments: [],
    members: [member],
    streams: null,
    stream: 1,
    partitions: [0],
    offsets: [{ stream: 1, partition: 0, offset: 5, metadata: '' }],
  }),
}

/** What `randomCall` lacks. `a|b` is a choice, and `#` a digit. A longer read of records would end where a checkpoint has. */
const forms = `
  PING ; ECHO a ; DBSIZE ; DATABASE.SIZES ; KEYS * ; SCAN 0 COUNT 1000 ; RANDOMKEY ; KEY.EXPIRING 1000
  OBJECT ENCODING {k}s1|{k}h1|{k}l1|{k}S1|{k}z1 ; MEMORY USAGE {k}s1|{k}h1|{k}l1 ; DELEX {k}s1 IFEQ a ; KEY.TAIL {k}x1
  GEORADIUS_RO {k}g1 0 0 5000 km ASC ; GEORADIUSBYMEMBER_RO {k}g1 a 5000 km ASC ; SPOP pool1|pool2 #
  SORT_RO {k}l1|{k}S1 ALPHA ; BITFIELD_RO {k}s1 GET u8 ##
  GEO.SAVE n o## # # ; GEO.SAVE n o# # # EX 50 ; GEO.GET|GEO.DELETE n o# ; GEO.WITHIN n CIRCLE 0 0 900000
  GEO.NEAREST n # # COUNT 5 ; GEO.COUNT|GEO.COUNT|GEO.DROP n ; GEO.LIST ; FENCE.SET 1# FENCES
  STREAM.APPEND s/0 1|2 0 RECORD ; STREAM.BATCH|STREAM.PRODUCE s/0 1|2 0 RECORDS ; STREAM.PRODUCE.ONCE s/0 1 0 RECORDS 1# 0 0|3
  STREAM.READ|STREAM.FETCH s/0 1|2 0 # 1 ; STREAM.SEEK|STREAM.TRIM s/0 1|2 0 # ; STREAM.SEARCH s/0 1 0 1 0 ; STREAM.DROP 1|1|3 1
  GROUP.JOIN g m# 900000 range|sticky 1 4 ; GROUP.HEARTBEAT|GROUP.LEAVE g m# # ; GROUP.COMMIT g m# # 1 0 # ; GROUP.EXTEND g 1 5
  GROUP.START|GROUP.RESET g|h 1 0 # ; GROUP.OFFSETS|GROUP.DESCRIBE|GROUP.DELETE g|h ; GROUP.LIST|GROUP.KAFKA.LIST
  GROUP.KAFKA.JOIN|GROUP.KAFKA.SYNC|GROUP.KAFKA.HEARTBEAT k JSON ; GROUP.KAFKA.COMMIT|GROUP.KAFKA.UNCOMMIT|GROUP.KAFKA.LEAVE k JSON
  GROUP.KAFKA.JOINED|GROUP.KAFKA.ASSIGNMENT|GROUP.KAFKA.OFFSETS k JSON ; GROUP.KAFKA.DESCRIBE k ; SCRIPT LOAD return(#)
`
  .trim()
  .split(/\s*[\n;]\s*/)

/** Each of these rewrites a large value with a few bytes of arguments. */
const rewrites = [
  'EXPIRE @ 900000',
  'APPEND @ a',
  'SETBIT @ ### 1',
  'SETRANGE @ ## abc',
  'BITOP NOT @ @',
  'GETEX @ EX 900000',
]

/** The commands that no round has, and why. */
export const omitted: readonly (readonly [names: RegExp, reason: string])[] = [
  [
    /^(EVAL|ATOMIC$|KEY\.(EXEC|PACKED)$|SCRIPT\.(READ|PUT|GET|HAS|CLEAR)|GEO\.FENCE\.|FLUSHALL)/,
    'A node turns it into others.',
  ],
  [
    /^(GETREV|KEY\.(GUARD|MATCH|REVISION|WATCH|RAISE)|TXN\.(?!COMMIT))/,
    'It takes or returns a revision, which batching changes.',
  ],
  [/^DATABASE\.(?!SIZES)/, 'The leader chooses what to evict by chance.'],
  [/^STREAM\.(INFO|RETAIN)$/, 'It depends on the sizes of files.'],
  [
    /^(IMAGE\.|.*\.(CHECK|LOAD|HASGROUP)|STREAM\.(COPY|PLACE|COMP|REVISE|GONE|PRODUCE\.RESUME))/,
    'Only tools and nodes send it, with arguments that they have prepared.',
  ],
]

export const isDraw = ({ command }: Operation) => command.includes('RAND')

const times = <Item>(count: number, item: (i: number) => Item) =>
  Array.from({ length: count }, (_, i) => item(i))
const operationOf = ([command, ...args]: readonly string[]): Operation => ({
  command: command!,
  args: args.map(fromLatin1),
})

export class Workload {
  private readonly random: Prng
  private nowMs = startMs
  private database = 0
  private transactions = 0

  constructor(seed: number) {
    this.random = new Prng(seed)
  }

  rounds(count: number): Round[] {
    const pools = ['pool1', 'pool2']
    const filled = this.round([
      ...pools.map(key => [operationOf(['SADD', key, ...times(9_000, i => `drawn${i}`)])]),
      ...this.onLargeValues(`SETRANGE @ ${largeValues.bytes} a`),
    ])
    const rounds = times(count, i => {
      this.database = i % 4 === 3 ? 1 : 0
      if (i % 20 === 9) return this.round(this.onLargeValues(this.pick(rewrites)))
      if (i % 20 === 18) return this.round(this.onLargeValues(this.pick(rewrites.slice(0, 4))).map(scriptOf))
      if (i % 20 === 15) return this.round([], [operationOf(['FLUSHDB'])])
      return { ...this.mixedRound(), draws: i % 8 === 4 ? pools.map(key => operationOf(['SPOP', key])) : [] }
    })
    return [filled, ...rounds]
  }

  private round(writes: Round['writes'], calls: Round['calls'] = []): Round {
    this.nowMs += this.pick([1, 1_000, 40_000])
    return { nowMs: this.nowMs, database: this.database, writes, draws: [], calls }
  }

  private onLargeValues(form: string): Operation[][] {
    return times(largeValues.count, i => [operationOf(this.expand(form.replaceAll('@', `large${i}`)))])
  }

  private mixedRound(): Round {
    const writes = [[this.growth()]]
    const calls: Operation[] = []
    for (let left = this.pick([5, 40, 150]); left > 0; left--) {
      const operation = this.call()
      const { access, plan } = commands.get(operation.command)!
      if (access === 'read' || plan !== undefined) calls.push(operation)
      else writes.push(this.random.below(12) === 0 ? this.compound() : [operation])
    }
    return this.round(writes, calls)
  }

  /** Takes a key beyond its packed or short form. */
  private growth(): Operation {
    const [form, element] = this.pick([
      ['HSET {k}h1|{k}h2', 'f### #'],
      ['RPUSH {k}l1|{k}l2', '###'],
      ['SADD {k}S1|{k}S2', 'm###'],
      ['ZADD {k}z1|{k}z2', '## m###'],
      ['PFADD {k}p1|{k}p2', '#####'],
      ['SETRANGE {k}s1 9### a', ''],
    ] as const)
    return operationOf(this.expand(`${form}${` ${element}`.repeat(160)}`.trim()))
  }

  private compound(): Operation[] {
    const operations = times(8, () => this.call()).filter(each => {
      const command = commands.get(each.command)!
      const isOnKeys = command.redis !== undefined && keysOf(command, each.args).length > 0
      return isOnKeys && command.mayBeAtomic !== false && !isDraw(each) && each.command !== 'SPOP'
    })
    if (operations.length < 2) return this.compound()
    const kind = this.random.below(this.database === 0 ? 3 : 2)
    return kind === 0 ? operations : kind === 1 ? scriptOf(operations) : [this.commitOf(operations)]
  }

  /** The primary piece of a transaction across shards. */
  private commitOf(calls: readonly Operation[]): Operation {
    const operations = calls.map((each, position) => ({ ...each, position }))
    const args = encodeCommit({
      id: toLatin1(sessionId(this.nowMs + 100_000, ++this.transactions)),
      piece: { timeMs: 0, seed: 1, level: supportedLevel, isIndependent: true, operations },
      mayWait: false,
      isDry: false,
      frees: false,
      takes: false,
      participants: new Map(),
      expected: emptyBytes,
      note: emptyBytes,
    })
    return { command: 'TXN.COMMIT', args }
  }

  private call(): Operation {
    const { random, database } = this
    // A member that SPOP has drawn from another set would change the results of later calls.
    const isKnown = (name: string) => name !== 'SPOP' && commands.has(name)
    const operation = operationOf(
      random.below(4) === 0 ? this.expand(this.pick(forms)) : randomCall(random, isKnown),
    )
    try {
      if (database !== 0 || commands.get(operation.command)!.isInternal !== true)
        parseCall(operation.command, operation.args, commands, false, database)
      return operation
    } catch (error) {
      if (!isError(error)) throw error
      return this.call()
    }
  }

  private expand(form: string): string[] {
    return form.split(' ').map(part => {
      const word = this.pick(part.split('|'))
      return words[word] ?? word.replaceAll('#', () => String(1 + this.random.below(9)))
    })
  }

  private pick<Item>(items: readonly Item[]): Item {
    return items[this.random.below(items.length)]!
  }
}

function scriptOf(operations: readonly Operation[]): Operation[] {
  const literalOf = (bytes: Uint8Array) => `'${Array.from(bytes, byte => `\\${byte}`).join('')}'`
  const calls = operations.map(
    ({ command, args }) => `redis.pcall('${command}', ${args.map(literalOf).join(', ')})`,
  )
  return [script(`return {${calls.join(', ')}}`)]
}
