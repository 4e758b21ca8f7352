/** Fuzzes the contents of the log, the sessions and the cluster metadata, and the metadata requests of peers. */

import assert from 'node:assert/strict'
import { isDeepStrictEqual } from 'node:util'
import { isShardCount } from '../../src/base/api/slot.ts'
import { RoundhouseError } from '../../src/base/errors.ts'
import { supportedLevel } from '../../src/base/feature-levels.ts'
import { Malformed } from '../../src/base/lib/byte-reader.ts'
import { type Bytes, fromUtf8 } from '../../src/base/lib/bytes.ts'
import type { Prng } from '../../src/base/lib/prng.ts'
import {
  decodeChange,
  decodeConfiguration,
  encodeChange,
  encodeConfiguration,
  initialConfiguration,
} from '../../src/cluster/shard/replica/configuration.ts'
import type { Reply } from '../../src/core/commands/command.ts'
import { ChangeReader, encodeChanges } from '../../src/core/commands/effects/changes.ts'
import { entriesOf, readHead, readWrites } from '../../src/core/commands/effects/entry.ts'
import { decodeEntry, encodeEnvelope } from '../../src/core/commands/machine/envelope.ts'
import { StateMachine } from '../../src/core/commands/machine/machine.ts'
import { decodeResult, type EntryResult, encodeResult } from '../../src/core/commands/shared/entry-result.ts'
import { allRows } from '../../src/core/keyspace/rows/image.ts'
import { MemoryRows } from '../../src/core/keyspace/rows/memory-rows.ts'
import { Overlay } from '../../src/core/keyspace/rows/overlay.ts'
import { MetadataReader, metaCommands } from '../../src/core/metadata/commands.ts'
import { type ClusterMetadata, metaGroup } from '../../src/core/metadata/metadata.ts'
import { packedRows } from '../backup/rows-part.ts'
import { Shard } from '../core/commands/shard.ts'
import { childOf, splitAtOnce } from '../core/keyspace/doubling/shards.ts'
import { SimCluster } from '../sim/sim-cluster.ts'
import { decodes, type Family, settles } from './family.ts'
import { damagedJson, Mutator } from './mutate.ts'

const envelopes: Family = {
  name: 'envelope',
  rejects: 'CORRUPT, UNSUPPORTED_ENTRY',
  share: 1,
  open: async random => {
    const session = { id: random.bytes(16), sequence: 300, ackedBelow: 299 }
    const operations = [
      { command: 'SET', args: [fromUtf8('k'), random.bytes(40)] },
      { command: 'DEL', args: [fromUtf8('k'), fromUtf8('k2')] },
    ]
    const timestampMs = 1_700_000_000_000
    const batched = encodeEnvelope({ timestampMs, session, operations, level: 4 })
    const corpus = [
      encodeEnvelope({ timestampMs, session, operations }),
      encodeEnvelope({ timestampMs, session: null, operations: operations.slice(1) }),
      encodeEnvelope({ timestampMs: 0, session: null, operations: [] }),
      Uint8Array.from([1, 0b101010, ...batched, ...batched]),
    ]
    const mutator = new Mutator(corpus)
    return {
      run: each => decodes(['CORRUPT', 'UNSUPPORTED_ENTRY'], () => decodeEntry(mutator.next(each))),
    }
  },
}

const effects: Family = {
  name: 'effects',
  rejects: 'CORRUPT',
  share: 1,
  open: async random => {
    const rows = new Overlay(new MemoryRows())
    rows.put('f-field', random.bytes(20))
    rows.delete('l-element')
    const changes = encodeChanges(rows, { of: () => 'set' })
    const writes = [{ session: null, result: new Uint8Array(0), changes }]
    const origin = { index: 0, term: 0, isFreeing: false }
    const computed = { timestampMs: 1_700_000_000_000, revision: 1, writes }
    const mutator = new Mutator([null, 1].map(bytes => entriesOf(origin, computed, bytes).next().value))
    const read = (entry: Uint8Array) => {
      const head = readHead(entry)
      const all = head.kind === 'writes' ? readWrites(head).writes.map(each => each.changes) : [head.body]
      for (const each of all) new ChangeReader(each).take(Number.POSITIVE_INFINITY)
    }
    const decode = (entry: Uint8Array) => {
      try {
        read(entry)
      } catch (error) {
        if (!(error instanceof Malformed)) throw error
        throw new RoundhouseError('CORRUPT', { where: 'entry', what: error.message })
      }
    }
    return { run: each => decodes(['CORRUPT'], () => decode(mutator.next(each))) }
  },
}

function replies(random: Prng): Reply[] {
  return [
    { kind: 'nil' },
    { kind: 'value', value: random.bytes(30) },
    { kind: 'success', success: true, integer: 7 },
    { kind: 'count', count: -(2n ** 63n) },
    { kind: 'list', items: [{ key: fromUtf8('f') }, { value: random.bytes(9) }, {}], cursor: fromUtf8('4') },
    {
      kind: 'nested',
      value: {
        kind: 'pair-map',
        items: [
          { kind: 'status', text: 'OK' },
          { kind: 'array', items: [{ kind: 'integer', value: 7 }, { kind: 'null' }] },
        ],
      },
    },
  ]
}

/** The replies in a session's row. The row has its own checksum, so bad bytes here mean a bug in the writer. */
const responses: Family = {
  name: 'answer',
  rejects: 'CORRUPT',
  share: 1,
  open: async random => {
    const error = new RoundhouseError('NOT_INTEGER', { what: 'x' })
    const all: EntryResult[] = [
      { kind: 'replies', revision: 5_000, replies: replies(random) },
      { kind: 'replies', revision: 5_001, replies: [{ kind: 'value', value: random.bytes(5_000) }] },
      { kind: 'rejected', revision: 5_002, error, operation: 1 },
    ]
    const mutator = new Mutator(all.map(encodeResult), { isText: true })
    return { run: each => decodes(['CORRUPT'], () => decodeResult(mutator.next(each))) }
  },
}

const configurations: Family = {
  name: 'configuration',
  rejects: 'CORRUPT',
  share: 1,
  open: async () => {
    const first = initialConfiguration(3, { replica: 7, node: 'node1' })
    const forced = { ...first, quarantined: 'rot', forced: { at: 5, applied: { index: 3, term: 2 } } }
    const change = { operation: 4, expectedIndex: 77, added: [{ replica: 9, node: 'node2' }] }
    const bytes = new Mutator([first, forced].map(encodeConfiguration), { isText: true })
    const changes = new Mutator([encodeChange(change)], { isText: true })
    return {
      run: each => {
        switch (each.below(4)) {
          case 0:
            return decodes(['CORRUPT'], () => decodeConfiguration(bytes.next(each)))
          case 1:
            return decodes(['CORRUPT'], () => decodeChange(changes.next(each)))
          case 2: {
            const odd = fromUtf8(JSON.stringify(damagedJson(forced, each)))
            return decodes(['CORRUPT'], () => {
              // Every reader of a configuration calls these next.
              const { members, confState, forced: by } = decodeConfiguration(odd)
              for (const { replica, node } of members) void (replica + node.length)
              for (const ids of [confState.voters, confState.learners]) void ids.length
              if (by !== undefined) void by.applied.index
            })
          }
          default: {
            const odd = fromUtf8(JSON.stringify(damagedJson(change, each)))
            return decodes(['CORRUPT'], () => {
              for (const { replica, node } of decodeChange(odd)?.added ?? []) void (replica + node.length)
            })
          }
        }
      },
    }
  },
}

// --- The meta shard -------------------------------------------------------------------------------------------------

const settings = { shardCount: 4, replicationFactor: 3, vNodeCount: 128 }
const address = { peerAddress: '10.0.0.1:8080', clientAddress: 'a.example:8080', zone: 'a' }
const firstNode = { nodeId: 'node1', storeId: 'f'.repeat(32), ...address, metaReplica: 1 }
const joiner = { nodeId: 'node2', storeId: 'e'.repeat(32), ...address, level: supportedLevel }
const voters = [{ replica: 2, node: 'node1' }]

type Requests = readonly (readonly [command: string, request: unknown])[]

/** A valid request for each command, in an order that works on a new cluster. */
const requests: Requests = [
  ['META.FOUND', { clusterId: 'c1', settings, node: firstNode, firstReplica: 2 }],
  ['META.JOIN', { ...joiner, expected: { shardCount: 4 } }],
  ['META.STATE', { nodeId: 'node2', state: 'member' }],
  ['META.OPEN', { group: 0, replaces: 0, voters, learners: [{ node: 'node2', replica: null }] }],
  ['META.CLOSE', { group: 0, operation: 1, voters, learners: [{ replica: 7, node: 'node2' }], index: 9 }],
  [
    'META.REPORT',
    { group: 1, voters: [{ replica: 3, node: 'node1' }], learners: [], index: 12, forcedAt: 99 },
  ],
  ['META.UNFIT', { group: 2, replica: 4 }],
  ['META.UNFIT', { group: metaGroup, replica: 1 }],
  ['META.REPLACE', { nodeId: 'node2' }],
  ['META.PAUSE', { isPaused: true }],
  ['META.SPEED', { isFullSpeed: true }],
  ['META.LEAVE', { leavers: [{ nodeId: 'node2' }], members: ['node1', 'node2'] }],
]

/** The time of every entry, and thus the number of the first hold. */
const nowMs = 1_000
/** The same for a doubling whose first hold is released, and for the start of the next doubling. */
const doublingRequests: Requests = [
  requests[0]!,
  ['META.SHARD_COUNT', { count: 8, cause: 'a request' }],
  ['META.DOUBLING.REPORT', { doublings: 0, percent: 50, waitsFor: 'a backup to finish' }],
  ['META.DOUBLING.HOLD', { doublings: 0 }],
  ['META.DOUBLING.RELEASE', { hold: nowMs, waitsFor: 'a response' }],
  ['META.DOUBLING.HOLD', { doublings: 0 }],
  ['META.DOUBLING.DECIDE', { hold: nowMs + 1 }],
  ['META.DOUBLING.FINISH', { doublings: 1 }],
  ['META.SHARD_COUNT', { count: 'auto', cause: 'a request' }],
  ['META.DOUBLING.START', { doublings: 1, cause: 'a fifth node' }],
]

const isId = (value: unknown) => Number.isSafeInteger(value) && (value as number) >= 0
const areMembers = (value: unknown) =>
  Array.isArray(value) && value.every(each => isId(each?.replica) && typeof each?.node === 'string')

/** Checks the invariants that all readers of the cluster metadata rely on. */
function metadataDefect(metadata: ClusterMetadata): string | null {
  const { clusterId, nodes, shards, nextReplica, nextOperation, isPaused, doublings = 0, doubling } = metadata
  const shardCount = settings.shardCount << doublings
  if (clusterId !== 'c1' || !isDeepStrictEqual(metadata.settings, { ...settings, shardCount }))
    return 'cluster'
  if (doubling !== undefined && !(isShardCount(doubling.targetCount) && isId(doubling.percent)))
    return 'doubling'
  if (!isId(nextReplica) || !isId(nextOperation) || typeof isPaused !== 'boolean') return 'counters'
  if (shards.size !== shardCount + 1) return 'shards'
  for (const { nodeId, storeId, peerAddress, clientAddress, zone, state, metaReplica } of nodes) {
    const texts = [nodeId, storeId, peerAddress, clientAddress, zone]
    if (!texts.every(each => typeof each === 'string') || !isId(metaReplica)) return `node ${nodeId}`
    if (!['joining', 'member', 'leaving', 'left'].includes(state)) return `state ${state} of ${nodeId}`
  }
  for (const [group, record] of shards) {
    const lists = [record.voters, record.learners, record.former, record.operation?.voters ?? []]
    if (![...lists, record.operation?.learners ?? []].every(areMembers)) return `members of ${group}`
    if (!isId(record.index) || !record.unfit.every(isId)) return `record of ${group}`
  }
  return null
}

function metaShardAfter(requests: Requests) {
  const machine = new StateMachine(new MemoryRows(), metaCommands)
  let index = 0
  const apply = (command: string, args: string) => {
    const operations = [{ command, args: [fromUtf8(args)] }]
    const envelope = { timestampMs: nowMs, session: null, operations, level: supportedLevel }
    return machine.apply(++index, encodeEnvelope(envelope))
  }
  const read = () =>
    new MetadataReader().read(key => {
      const response = machine.read(metaCommands.get('META.READ')!, [key], { wallNowMs: null })
      return response.kind === 'reply' && response.reply.kind === 'value' ? response.reply.value : undefined
    })
  for (const [command, request] of requests) apply(command, JSON.stringify(request))
  return { apply, read }
}

/** Applies mutated requests as meta shard entries. At worst they are rejected, and the metadata stays readable. */
const metaFamily = (name: string, requests: Requests, doublingsAtEnd: number): Family => ({
  name,
  rejects: 'a refusal, the same on every replica',
  share: 0.1,
  open: async () => {
    // Valid requests that had no effect would leave the later phases untested.
    assert.equal(metaShardAfter(requests).read()!.doublings ?? 0, doublingsAtEnd)
    return {
      run: each => {
        const { apply, read } = metaShardAfter(requests.slice(0, 1 + each.below(requests.length - 1)))
        const [command, request] = requests[each.below(requests.length)]!
        const noise = ['', '{', 'null', '[]', '"x"', '7']
        const args =
          each.below(10) === 0
            ? noise[each.below(noise.length)]!
            : (JSON.stringify(damagedJson(request, each)) ?? 'null')
        const applied = apply(command, args)
        const metadata = read()
        const failure = metadata === null ? 'it is gone' : metadataDefect(metadata)
        if (failure !== null)
          throw new Error(`${command} ${args.slice(0, 300)} leaves a register with bad ${failure}`)
        return applied.kind === 'rejected' ? 'rejected' : 'taken'
      },
    }
  },
})

const bodies: readonly (readonly [method: string, body: unknown])[] = [
  ['cluster', {}],
  ['join', { ...joiner, expected: { shardCount: 4 } }],
  ['verify', { group: 1 }],
  ['digest', { group: 1, replica: 2, index: 3 }],
  ['odd', { group: 1, replica: 2, index: 3 }],
  ['transfer', { group: 1, to: 'n2' }],
  ['snapshot-failed', { group: 1, receiver: 5 }],
  ['meta', { command: 'META.READ', request: 'nodes' }],
  ['meta', { command: 'META.STREAM.FIND', request: { name: 'orders' } }],
  ['STREAM.WAIT', { shard: 0, id: 1, partition: 0, offset: 0, timeoutMs: 20 }],
  [
    'WATCH.READ',
    { shard: 0, after: 0, target: { kind: 'prefix', prefix: 'k' }, bytesMax: 1_000, waitMs: 20 },
  ],
  ['doubling', {}],
  ['pause-calls', { hold: 1 }],
  ['nobody-knows', {}],
]

/** Peer requests to a real node, for all methods except `meta-command`. */
const peerQueries: Family = {
  name: 'peer-ask',
  rejects: 'one of our codes',
  share: 0.05,
  isStateful: true,
  open: async () => {
    const cluster = new SimCluster(1, { shardCount: 4 })
    if (!(await cluster.boot(1))) throw new Error('the cluster does not come up')
    const { world } = cluster
    const { node } = cluster.machines[0]!
    const { clusterId } = JSON.parse(
      await node!.handleRequest({ clusterId: '', nodeId: 'n2', storeId: 's2' }, 'cluster', '{}'),
    ) as { clusterId: string }
    const from = { clusterId, nodeId: 'node2', storeId: joiner.storeId }
    return {
      run: async each => {
        const [method, good] = bodies[each.below(bodies.length)]!
        let body = JSON.stringify(damagedJson(good, each)) ?? ''
        if (each.below(10) === 0) body = body.slice(0, each.below(body.length + 1))
        let isSettled = false
        const requested = settles(
          [
            ...([
              'INVALID_ARGUMENT',
              'UNKNOWN_COMMAND',
              'NOT_LEADER',
              'NOT_READY',
              'NO_META_LEADER',
            ] as const),
            ...(['SETTINGS_DIFFER', 'STORE_MISMATCH', 'NOT_MEMBER', 'WRONG_CLUSTER'] as const),
            'RELEASE_TOO_OLD' as const,
            'NO_SUCH_STREAM' as const,
          ],
          node!.handleRequest(from, method, body),
        ).finally(() => {
          isSettled = true
        })
        // The request may reject before it is awaited. Its outcome is still checked.
        requested.catch(() => {})
        await world.run(world.nowMs + 60_000, () => isSettled)
        const { ended } = cluster.machines[0]!
        if (ended !== null || cluster.machines[0]!.node !== node) throw new Error(`the node ended: ${ended}`)
        return requested
      },
    }
  },
}

/** Whatever a shard accepts as a batch of an image, it must be able to apply and to sweep. */
const imageBatches: Family = {
  name: 'image-batch',
  rejects: 'INVALID_ARGUMENT',
  share: 1,
  open: async () => {
    const source = new Shard()
    source.level = supportedLevel
    // All collections get the first revision, which is also that of the open image.
    const writes = ['SET {a}1 v PX 5', 'HSET {a}2 f v', 'RPUSH {a}3 v', 'ZADD {a}4 1 m', 'XADD {a}5 1-1 f v']
    source.applyOperations(writes.map(line => source.operation(...(line.split(' ') as [string]))))
    source.call('GEO.SAVE', 'cars', 'a', '1', '2')
    const rows = [...source.rows.range(...allRows)].filter(([row]) => /^[afklny]/.test(row))
    const mutator = new Mutator(rows.map(row => packedRows([row])))
    return {
      run: each =>
        decodes(['INVALID_ARGUMENT'], () => {
          const shard = new Shard()
          shard.level = supportedLevel
          const revision = String(shard.call('IMAGE.OPEN', 'a'))
          shard.call('IMAGE.MERGE', 'a', revision, 'OVERWRITE', mutator.next(each))
          shard.call('IMAGE.CLOSE', 'a', revision)
          shard.nowMs += 10
          shard.sweep()
        }),
    }
  },
}

/** A shard must be able to split after any last entry that it has accepted. */
const doublingSteps: Family = {
  name: 'shard-doubling',
  rejects: 'INVALID_ARGUMENT',
  share: 0.25,
  open: async () => {
    const fenceEvents = [{ stream: 1, partition: 0, key: 'events' }]
    const children = { shardCount: 1, doublings: 0, voters, learners: voters, fenceEvents }
    const holds = new Mutator([fromUtf8('1700000000000')], { isText: true })
    return {
      run: each =>
        decodes(['INVALID_ARGUMENT'], () => {
          const shard = new Shard()
          const apply = (command: string, argument: Bytes) => {
            const applied = shard.applyOperations([{ command, args: [argument] }])
            if (applied.kind === 'rejected') throw applied.error
          }
          shard.call('SET', 'k', 'v')
          if (each.below(2) === 0) apply(each.below(2) === 0 ? 'SHARD.CLOSE' : 'SHARD.OPEN', holds.next(each))
          apply('SHARD.SPLIT', fromUtf8(JSON.stringify(damagedJson(children, each)) ?? ''))
          assert.equal(splitAtOnce(shard)[childOf('k')]!.call('GET', 'k'), 'v')
        }),
    }
  },
}

export const stateFamilies: readonly Family[] = [
  envelopes,
  effects,
  responses,
  configurations,
  metaFamily('meta-command', requests, 0),
  metaFamily('meta-doubling', doublingRequests, 1),
  doublingSteps,
  peerQueries,
  imageBatches,
]
