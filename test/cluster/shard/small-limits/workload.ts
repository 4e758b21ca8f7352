/** Random rounds of calls to one shard. Their results do not depend on how the shard batches them. */

import { createHash } from 'node:crypto'
import { isError } from '../../../../src/base/errors.ts'
import { supportedLevel } from '../../../../src/base/feature-levels.ts'
import { emptyBytes, fromLatin1, toLatin1 } from '../../../../src/base/lib/bytes.ts'
import { pack } from '../../../../src/base/lib/packed.ts'
import { runToEnd } from '../../../../src/base/lib/pausable.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { packWrite } from '../../../../src/core/commands/effects/packed-write.ts'
import type { Operation } from '../../../../src/core/commands/machine/envelope.ts'
import { usesDatabase } from '../../../../src/core/commands/shared/databases.ts'
import { keysOf } from '../../../../src/core/commands/shared/scatter.ts'
import { commands, parseCall, parseSpanningCall } from '../../../../src/core/commands/table.ts'
import {
  encodeCommit,
  encodeDecide,
  encodeDraw,
  encodePrepare,
  encodeRead,
} from '../../../../src/core/commands/transactions/messages.ts'
import { encodeRecord } from '../../../../src/core/keyspace/streams/record.ts'
import { aborted, noLocks } from '../../../../src/core/keyspace/transactions/rows.ts'
import { encodeWhole } from '../../../../src/core/keyspace/types/whole-value.ts'
import { consumerRequest } from '../../../core/commands/consumer-request.ts'
import { derivedCalls } from '../../../core/commands/growth/derived-calls.ts'
import { producerRequest } from '../../../core/commands/producer-request.ts'
import { randomCall, randomForms } from '../../../core/commands/redis/random-calls.ts'
import { sessionId } from '../../../core/commands/shard.ts'
import { compressed } from '../../../sim/compression.ts'
import { script } from '../leader.ts'

export interface Round {
  readonly nowMs: number
  readonly database: number
  /** These are sent at once. Each is a command, a transaction or a script. */
  readonly writes: readonly (readonly Operation[])[]
  /** These form one entry of feature level 9, whose draws every replica repeats. */
  readonly draws: readonly Operation[]
  /** These follow one by one: reads, and calls that take several steps. PREPARE is followed by its FINISH. */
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
const batches = compressed(pack([record, record, record]))
const shape = { kind: 'circle', latitude: 0, longitude: 0, meters: 200_000 }
const events = { stream: 3, partition: 0, key: 'events/0' }
const member = { member: 'm', instance: null }
const words: Readonly<Record<string, string>> = {
  RECORD: toLatin1(record),
  RECORDS: toLatin1(pack([record, record, record]).bytes),
  BATCHES: toLatin1(batches.bytes),
  WHOLE: toLatin1(
    encodeWhole({ type: 'list', how: 'replace', expiresAtMs: null, elements: Array(200).fill(record) }),
  ),
  SHA: createHash('sha1').update('return(1)').digest('hex'),
  OLDID: toLatin1(sessionId(startMs)),
  ABORT: toLatin1(encodeDecide({ id: toLatin1(sessionId(startMs)), ...aborted })[0]!),
  FENCES: JSON.stringify([
    { id: 1, namespace: 'n', name: 'f', shape, detect: ['enter', 'exit'], isInitial: false, events },
  ]),
  // Each has the fields of all its requests.
  PRODUCER: JSON.stringify(producerRequest),
  CONSUMER: JSON.stringify(consumerRequest),
  HEARTBEAT: JSON.stringify({ ...consumerRequest, epoch: 2 }),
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
const listedForms = `
  PING ; ECHO a ; DBSIZE ; DATABASE.SIZES ; KEYS * ; SCAN 0 COUNT 1000 ; KEY.LIST NOVALUES|REV ; RANDOMKEY ; KEY.EXPIRING 1000
  OBJECT ENCODING {k}s1|{k}h1|{k}l1|{k}S1|{k}z1 ; MEMORY USAGE {k}s1|{k}h1|{k}l1 ; DELEX {k}s1 IFEQ a ; KEY.TAIL {k}x1
  GEORADIUS_RO {k}g1 0 0 5000 km ASC ; GEORADIUSBYMEMBER_RO {k}g1 a 5000 km ASC ; SPOP pool1|pool2 #
  SORT_RO {k}l1|{k}S1 ALPHA ; BITFIELD_RO {k}s1 GET u8 ##
  GEO.SAVE n o## # # ; GEO.SAVE n o# # # EX 50 ; GEO.GET|GEO.DELETE|GEO.DELETE.PART n o# ; GEO.WITHIN n CIRCLE 0 0 900000
  GEO.NEAREST n # # COUNT 5 ; GEO.COUNT|GEO.COUNT|GEO.DROP n ; GEO.LIST ; GEO.MATCH n o# x ; FENCE.SET 1# FENCES
  STREAM.APPEND s/0 1|2 0 RECORD ; STREAM.BATCH|STREAM.PRODUCE s/0 1|2 0 RECORDS ; STREAM.PRODUCE.ONCE s/0 1 0 RECORDS 1# 0 0|3
  STREAM.READ|STREAM.FETCH s/0 1|2 0 # 1 ; STREAM.SEEK|STREAM.TRIM s/0 1|2 0 # ; STREAM.SEARCH s/0 1 0 1 0 ; STREAM.DROP 1|1|3 1
  GROUP.JOIN g m# 900000 range|sticky 1 4 ; GROUP.HEARTBEAT|GROUP.LEAVE g m# # ; GROUP.COMMIT g m# # 1 0 # ; GROUP.EXTEND g 1 5
  GROUP.MOVE g m# # 1 0 ANY|# #
  GROUP.START|GROUP.RESET g|h 1 0 # ; GROUP.OFFSETS|GROUP.DESCRIBE|GROUP.DELETE g|h ; GROUP.LIST|GROUP.KAFKA.LIST
  GROUP.KAFKA.JOIN|GROUP.KAFKA.SYNC|GROUP.KAFKA.HEARTBEAT k JSON ; GROUP.KAFKA.COMMIT|GROUP.KAFKA.UNCOMMIT|GROUP.KAFKA.LEAVE k JSON
  GROUP.KAFKA.RECONCILE|GROUP.KAFKA.RENEW c CONSUMER ; GROUP.KAFKA.MEMBER c HEARTBEAT
  GROUP.KAFKA.JOINED|GROUP.KAFKA.ASSIGNMENT|GROUP.KAFKA.OFFSETS k JSON ; GROUP.KAFKA.DESCRIBE k ; SCRIPT LOAD return(#)
  GROUP.LOAD g|l 1 0 # a -1 ; SCRIPT.GET|SCRIPT.HAS SHA ; SCRIPT.PUT k return(1) 0 ; SCRIPT.CLEAR ; SHARD.CHECK 0 ; IMAGE.OPEN k
  GETREV|KEY.REVISION|KEY.WATCH {k}s1|{k}s2 ; KEY.GUARD {k}s1|none 0 ; KEY.MATCH {k}s1 *|0 0|* ; KEY.STEPWISE {k}s1 ; KEY.RAISE ##### ; KEY.HASGROUP {k}x1 g
  KEY.MARK {k}s1|{k}h1|{k}l1|{k}x1 ; KEY.MARKED {k}s1|{k}l1
  KEY.LOAD {k}l1|{k}l2 WHOLE ; TXN.DUMP {k}s1|{k}h1|{k}l1|{k}z1 ; TXN.PUT {k}s2|{k}l2 del ; TXN.LIST ; TXN.RESOLVE|TXN.FORGET OLDID
  TXN.DECIDE ABORT
  DATABASE.LIMIT ## 1|1|0 # 0 ; DATABASE.COUNT ## ; DATABASE.EVICT 0|99 999999999 {k}s2 {k}h2 ; DATABASE.SAMPLE ##
  DATABASE.EVICTIONS|DATABASE.USAGE ; STREAM.GONE ; STREAM.INFO|STREAM.LOADED s/0 1|2 0 ; STREAM.RETAIN s/0 2 0 ### -
  STREAM.COMPRESSED s/0 1|2 0 BATCHES ; STREAM.PRODUCE.RESUME s/0 2 0 RECORDS 1# 0 # ; STREAM.COPY s/0 4 0 0|1|2 5 RECORD
  STREAM.FILL s/0 4 0 0|1|2 # 5 BATCHES ; STREAM.DROP RANGES 5|6 7|8 ; STREAM.GONE RANGES
  STREAM.COPY.COMPRESSED s/0 4 0 0|1|2 5 BATCHES ; STREAM.PLACE s/0 5 0 0 # 5 RECORD ; STREAM.REVISE s/0 2 0 #
  STREAM.PRODUCE.TXN s/0 7 0 RECORDS 1 0 0|3 1 # 9000000000000 id ; STREAM.END s/0 7 0 1 0|1 9000000000000 commit|abort
  STREAM.OPEN s/0 7 0 5 ; STREAM.READ.UNCOMMITTED|STREAM.FETCH.UNCOMMITTED s/0 1|7 0 0 1
  STREAM.TRIM.CHECKED s/0 2 0 # # ; STREAM.COMPACTABLE s/0 2 0 0 0 ; STREAM.COMPACT s/0 2 0 0 # 0 ; STREAM.COMPACT.CHECKED s/0 2 0 # 0 0 # 0
  PRODUCER.INIT|PRODUCER.ADD|PRODUCER.ADD p|q PRODUCER ; PRODUCER.FENCE|PRODUCER.END|PRODUCER.GET p|q PRODUCER
  PRODUCER.AWAIT|PRODUCER.LIST|PRODUCER.EXPIRE|PRODUCER.STATES p PRODUCER ; GROUP.KAFKA.STAGE|GROUP.KAFKA.END k|t PRODUCER
`
  .trim()
  .split(/\s*[\n;]\s*/)

const keys = {
  generic: '{k}s1',
  string: '{k}s1',
  bitmap: '{k}s1',
  hash: '{k}h1',
  list: '{k}l1',
  set: '{k}S1',
  'sorted-set': '{k}z1',
  stream: '{k}x1',
  geo: '{k}g1',
}
const forms = [...listedForms, ...derivedCalls([...listedForms, ...randomForms], keys)]

/** Each of these rewrites a large value with a few bytes of arguments. */
const rewrites = [
  'EXPIRE @ 900000',
  'APPEND @ a',
  'SETBIT @ ### 1',
  'SETRANGE @ ## abc',
  'BITOP NOT @ @',
  'GETEX @ EX 900000',
]

/** The commands that no round has, and why. They are named one by one, so that a new command cannot be left out unnoticed. */
export const omitted: readonly (readonly [names: string, reason: string])[] = [
  [
    `ATOMIC KEY.EXEC EVAL EVALSHA EVAL_RO EVALSHA_RO
    GEO.FENCE.CREATE GEO.FENCE.DELETE GEO.FENCE.LIST GEO.FENCE.NAMESPACES`,
    'It never reaches a data shard: a node turns it into other commands.',
  ],
  ['KEY.COMBINE', 'It reads no row: a node passes it copies of the sources.'],
  [
    'SHARD.HOLD SHARD.RELEASE IMAGE.MERGE IMAGE.PRUNE IMAGE.CLOSE IMAGE.EXISTING STREAM.LOAD',
    'It belongs to a restore, and takes the rows of a backup or the revision of its image.',
  ],
  ['SHARD.CLOSE SHARD.OPEN SHARD.SPLIT', 'It is a step of a doubling, and writes one row.'],
]

/** Their replies have a revision or the log clock, which batching changes, or depend on chance or on files. Only their success is compared. */
export const varyingReplies: ReadonlySet<string> = new Set(
  `GETREV KEY.REVISION KEY.WATCH IMAGE.OPEN SHARD.CHECK DATABASE.SAMPLE STREAM.INFO STREAM.RETAIN STREAM.LOADED
  TXN.PREPARE TXN.READ TXN.DRAW TXN.DUMP TXN.RESOLVE TXN.DECIDE`.split(/\s+/),
)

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
    const flushed = this.round([[this.growth()]], [operationOf(['FLUSHALL'])])
    const filled = this.round([
      ...pools.map(key => [operationOf(['SADD', key, ...times(9_000, i => `drawn${i}`)])]),
      ...this.onLargeValues(`SETRANGE @ ${largeValues.bytes} a`),
    ])
    const rounds = times(count, i => {
      this.database = i % 4 === 3 ? 1 : 0
      if (i % 20 === 9) return this.round(this.rewrite(this.pick(rewrites)))
      if (i % 20 === 18) return this.round(this.onLargeValues(this.pick(rewrites.slice(0, 4))).map(scriptOf))
      if (i % 20 === 15) return this.round([], [operationOf(['FLUSHDB'])])
      return { ...this.mixedRound(), draws: i % 8 === 4 ? pools.map(key => operationOf(['SPOP', key])) : [] }
    })
    return [flushed, filled, ...rounds]
  }

  private round(writes: Round['writes'], calls: Round['calls'] = []): Round {
    this.nowMs += this.pick([1, 1_000, 40_000])
    return { nowMs: this.nowMs, database: this.database, writes, draws: [], calls }
  }

  /** The log gets the effects of BITOP, so another rewrite provides the batch that a replica must split. */
  private rewrite(form: string): Operation[][] {
    return (form.startsWith('BITOP') ? [form, 'APPEND @ a'] : [form]).flatMap(each =>
      this.onLargeValues(each),
    )
  }

  private onLargeValues(form: string): Operation[][] {
    return times(largeValues.count, i => [operationOf(this.expand(form.replaceAll('@', `large${i}`)))])
  }

  private mixedRound(): Round {
    const writes = [[this.growth()], [this.packed(this.growth())]]
    const calls: Operation[] = []
    for (let left = this.pick([5, 40, 150]); left > 0; left--) {
      const operation = this.call()
      const { access, plan } = commands.get(operation.command)!
      if (access === 'read' || plan !== undefined) calls.push(operation)
      else writes.push(this.random.below(12) === 0 ? this.compound() : [operation])
    }
    if (this.database === 0) calls.push(...this.steps())
    calls.push({ command: 'SCRIPT.READ', args: script(`return redis.pcall('LRANGE', '{k}l1', 0, -1)`).args })
    return this.round(writes, calls)
  }

  /** The steps of a transaction at a shard that is not its primary. Its draws have no names, so they read their whole collections. */
  private steps(): Operation[] {
    const draws = [
      'SPOP pool1|pool2 6##',
      'SRANDMEMBER {k}S1 -6##',
      'HRANDFIELD {k}h1 ##',
      'ZRANDMEMBER {k}z1 -6##',
    ]
    const draw = { ...operationOf(this.expand(this.pick(draws))), drawn: [] }
    const request = this.requestOf([...this.onKeys(), draw])
    return [
      { command: 'TXN.DRAW', args: encodeDraw(request.piece) },
      { command: 'TXN.READ', args: encodeRead({ ...request, sinceRevision: 0, sinceMs: 0 }) },
      {
        command: 'TXN.PREPARE',
        args: encodePrepare({ ...request, primaryShard: 1, step: 1, locks: noLocks }),
      },
    ]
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

  private packed({ command, args }: Operation): Operation {
    return { command: 'KEY.PACKED', args: runToEnd(packWrite(parseSpanningCall(command, args, commands))) }
  }

  private onKeys(): Operation[] {
    const operations = times(8, () => this.call()).filter(each => {
      const command = commands.get(each.command)!
      const isOnKeys = command.redis !== undefined && keysOf(command, each.args).length > 0
      return isOnKeys && command.mayBeAtomic !== false && !isDraw(each) && each.command !== 'SPOP'
    })
    return operations.length < 2 ? this.onKeys() : operations
  }

  private compound(): Operation[] {
    const operations = this.onKeys()
    const kind = this.random.below(this.database === 0 ? 3 : 2)
    return kind === 0 ? operations : kind === 1 ? scriptOf(operations) : [this.commitOf(operations)]
  }

  /** The primary piece of a transaction across shards. */
  private commitOf(calls: readonly Operation[]): Operation {
    const rest = { participants: new Map(), expected: emptyBytes, note: emptyBytes }
    return { command: 'TXN.COMMIT', args: encodeCommit({ ...this.requestOf(calls), ...rest }) }
  }

  private requestOf(calls: readonly Operation[]) {
    const operations = calls.map((each, position) => ({ ...each, position }))
    return {
      id: toLatin1(sessionId(this.nowMs + 100_000, ++this.transactions)),
      piece: { timeMs: 0, seed: 1, level: supportedLevel, isIndependent: true, operations },
      mayWait: false,
      isDry: false,
      frees: false,
      takes: false,
    }
  }

  private call(): Operation {
    const { random, database } = this
    // A member that SPOP has drawn from another set would change the results of later calls.
    const isKnown = (name: string) => name !== 'SPOP' && commands.has(name)
    const operation = operationOf(
      random.below(4) === 0 ? this.expand(this.pick(forms)) : randomCall(random, isKnown),
    )
    const command = commands.get(operation.command)!
    // A node routes the other commands to database 0.
    if (database !== 0 && !usesDatabase(command)) return this.call()
    try {
      if (database !== 0 || command.isInternal !== true)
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
