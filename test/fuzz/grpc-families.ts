import { status } from '@grpc/grpc-js'
import { isError, RemoteError, RoundhouseError } from '../../src/base/errors.ts'
import {
  CommandRequest,
  CommandResponse,
  HeartbeatRequest,
  HeartbeatResponse,
} from '../../src/base/gen/clusterpb/cluster.ts'
import { MapResponse } from '../../src/base/gen/roundhouse/v1/admin.ts'
import { AskRequest } from '../../src/base/gen/roundhouse/v1/peer.ts'
import type { Bytes } from '../../src/base/lib/bytes.ts'
import { crc32 } from '../../src/base/lib/crc.ts'
import type { Prng } from '../../src/base/lib/prng.ts'
import { statusDetailsKey } from '../../src/base/net/grpc/error-info.ts'
import { decodeMessage, encodeMessage } from '../../src/base/net/grpc/proto-io.ts'
import { encodeRichStatus } from '../../src/base/net/grpc/rich-status.ts'
import { statusOf } from '../../src/base/net/grpc/status.ts'
import { remoteErrorIn } from '../../src/base/net/http2/grpc-call.ts'
import { decodeText, readReply as readClientReply } from '../../src/client/commands/reply.ts'
import { CallError } from '../../src/client/core/call-error.ts'
import { ShardMap } from '../../src/client/core/shard-map.ts'
import type { Call } from '../../src/cluster/node/ports.ts'
import type { PeerMessage } from '../../src/cluster/shard/ports.ts'
import type { Reply } from '../../src/core/commands/command.ts'
import { commands } from '../../src/core/commands/table.ts'
import { Detector, defaultSettings } from '../../src/core/gossip/detector.ts'
import type { MemberRecord } from '../../src/core/gossip/member.ts'
import { draft, type Message } from '../../src/core/raft/types.ts'
import { ClusterNodeHandlers, clusterNodeMethods } from '../../src/wire/grpc/cluster-node.ts'
import { chunkIn } from '../../src/wire/peer/bulk.ts'
import { writeChunk, writeResponse, writeTransfer } from '../../src/wire/peer/call-codec.ts'
import { decodeFrame, encodeFrames, encodeHandshake, readHandshake } from '../../src/wire/peer/frames.ts'
import { readMembers, writeMember } from '../../src/wire/peer/member-codec.ts'
import { decodeRound, encodeRound } from '../../src/wire/peer/round-codec.ts'
import { FakePeerService, FakeService } from '../wire/grpc/fake-service.ts'
import { writeRequest } from '../wire/peer/caller-codec.ts'
import { wholeOf } from '../wire/peer/encoded.ts'
import { decodes, type Family, type Outcome } from './family.ts'
import {
  FakeStream,
  handlersOn,
  OneShard,
  peerHandlers,
  throwUnexpected,
  unaryLater,
  unaryNow,
} from './gate.ts'
import { Mutator } from './mutate.ts'

const text = (value: string): Buffer => Buffer.from(value)

// --- Peer frames -----------------------------------------------------------------------------------------------------

function messagesOf(random: Prng): PeerMessage[] {
  const entries = [1, 2, 3].map(i => ({
    term: 3,
    index: 40 + i,
    kind: i === 2 ? ('confChange' as const) : ('normal' as const),
    data: random.bytes(i * 30),
  }))
  const confState = {
    voters: [1, 2, 300],
    votersOutgoing: [1],
    learners: [4],
    learnersNext: [5],
    autoLeave: true,
  }
  const base = { logTerm: 3, index: 40, commit: 39, leaderCommit: 40 }
  const messages: Message[] = [
    { ...draft('MsgApp', 2, 1, 3), ...base, entries },
    { ...draft('MsgAppResp', 1, 2, 3), index: 43, reject: true, rejectHint: 39 },
    { ...draft('MsgHeartbeat', 2, 1, 3), commit: 39, context: random.bytes(8) },
    { ...draft('MsgHeartbeatResp', 1, 2, 3), context: random.bytes(8) },
    { ...draft('MsgVote', 2, 1, 4), ...base, vote: 1 },
    { ...draft('MsgPreVoteResp', 2, 1, 4), reject: true },
    {
      ...draft('MsgSnap', 2, 1, 3),
      snapshot: { meta: { index: 40, term: 3, confState }, data: random.bytes(60) },
    },
    { ...draft('MsgTimeoutNow', 2, 1, 3) },
  ]
  return messages.map((message, group) => ({ group: group * 1000, message }))
}

function frames(random: Prng): Buffer[] {
  const messages = messagesOf(random)
  return [messages, ...messages.map(each => [each])].flatMap(each => encodeFrames(each).frames.map(wholeOf))
}

/** Checks what Raft assumes about every message that it is given. */
function assertSound({ group, message: m }: PeerMessage): void {
  const numbers = [
    group,
    m.to,
    m.from,
    m.term,
    m.logTerm,
    m.index,
    m.commit,
    m.leaderCommit,
    m.vote,
    m.rejectHint,
  ]
  if (!numbers.every(each => Number.isSafeInteger(each) && each >= 0) || m.to === 0 || m.from === 0)
    throw new Error(`numbers that are none: ${numbers}`)
  m.entries.forEach((entry, i) => {
    if (entry.index !== m.index + 1 + i || entry.term === 0) throw new Error(`entry ${i} of ${m.index}`)
  })
  if ((m.kind === 'MsgSnap') !== (m.snapshot !== null)) throw new Error(`${m.kind} with ${m.snapshot}`)
}

const peerFrames: Family = {
  name: 'peer-frames',
  rejects: 'INVALID_ARGUMENT',
  share: 1,
  open: async random => {
    const mutator = new Mutator(frames(random))
    return {
      run: each =>
        decodes(['INVALID_ARGUMENT'], () => {
          for (const message of decodeFrame(mutator.next(each))) assertSound(message)
        }),
    }
  },
}

function rounds(random: Prng): Buffer[] {
  const head = { epoch: random.below(2 ** 52), number: 300 }
  return [
    encodeRound({ kind: 'request', ...head, cells: [1, 2, 3, 400, 500, 6] }),
    encodeRound({
      kind: 'response',
      ...head,
      agreed: [...random.bytes(2)],
      confirmations: [{ position: 1, commit: 90_000, configurationIndex: 7, stampMs: 2 ** 40 }],
    }),
  ]
}

const readRounds: Family = {
  name: 'read-rounds',
  rejects: 'INVALID_ARGUMENT',
  share: 1,
  open: async random => {
    const mutator = new Mutator(rounds(random))
    return {
      run: each =>
        decodes(['INVALID_ARGUMENT'], () => {
          const frame = decodeRound(mutator.next(each))
          const { kind, epoch, number } = frame
          const cells = kind === 'request' ? frame.cells : frame.confirmations.flatMap(Object.values)
          if (![epoch, number, ...cells].every(Number.isSafeInteger))
            throw new Error(`a ${kind} with ${epoch}, ${number} and ${cells}`)
        }),
    }
  },
}

const handshakes: Family = {
  name: 'handshake',
  rejects: 'INVALID_ARGUMENT',
  share: 1,
  open: async random => {
    const identity = { clusterId: 'c'.repeat(32), nodeId: 'node1', storeId: 'f'.repeat(32) }
    const corpus = [
      encodeHandshake(identity, 'appends'),
      encodeHandshake(identity, 'control'),
      ...frames(random),
    ]
    const mutator = new Mutator(corpus)
    return { run: each => decodes(['INVALID_ARGUMENT'], () => readHandshake(mutator.next(each))) }
  },
}

/** A whole peer stream through the real handlers: a handshake, frames and exactly one end. */
const peerStreams: Family = {
  name: 'peer-stream',
  rejects: 'a status of the stream',
  share: 0.5,
  open: async random => {
    const identity = { clusterId: 'c1', nodeId: 'n2', storeId: 's2' }
    const corpus = [encodeHandshake(identity, 'control'), ...frames(random), ...rounds(random)]
    const mutator = new Mutator(corpus)
    const service = new FakePeerService()
    const handlers = peerHandlers(service, expectedStatus)
    const open = handlers.frames as unknown as (
      stream: FakeStream,
      callback: (error: unknown) => void,
    ) => void
    return {
      run: each => {
        const stream = new FakeStream()
        let ends = 0
        let rejection: unknown = null
        open(stream, error => {
          ends++
          rejection = error
        })
        // Usually starts with a valid handshake, because what follows is the interesting part.
        stream.emit('data', each.below(4) === 0 ? mutator.next(each) : corpus[0])
        for (let i = each.below(4); i > 0; i--) stream.emit('data', mutator.next(each))
        stream.emit('end')
        if (ends !== 1) throw new Error(`the stream ended ${ends} times`)
        service.received.length = 0
        service.admitted.length = 0
        return rejection === null ? 'taken' : 'rejected'
      },
    }
  },
}

/** A node maps expected errors by code. Anything else is a bug, and here a finding. */
function expectedStatus(error: unknown) {
  if (!(error instanceof RoundhouseError) && !(error instanceof RemoteError)) throw error
  return statusOf(error)
}

const queries: Family = {
  name: 'peer-question',
  rejects: 'INVALID_ARGUMENT',
  share: 0.5,
  open: async () => {
    const from = { clusterId: 'c1', nodeId: 'n2', storeId: 's2', lane: '' }
    const bodies = [
      ['join', '{"nodeId":"n2"}'] as const,
      ['meta', '{"command":"META.READ","request":"nodes"}'] as const,
    ]
    const mutator = new Mutator(
      bodies.map(([method, body]) => encodeMessage(AskRequest, { from, method, body })),
      { isText: true },
    )
    const handlers = peerHandlers(new FakePeerService(), expectedStatus)
    const call = handlers.ask as unknown as (
      call: { request: Bytes },
      callback: (error: unknown) => void,
    ) => void
    return {
      run: each =>
        new Promise<Outcome>(resolve => {
          call({ request: Buffer.from(mutator.next(each)) }, error =>
            resolve(error === null ? 'taken' : 'rejected'),
          )
        }),
    }
  },
}

// --- Gossip ---------------------------------------------------------------------------------------------------------

function memberRecords(): MemberRecord[] {
  const load = { replicas: 3, leaders: 1, storedBytes: 10_000, freeBytes: 2 ** 40, operationsPerSecond: 12.5 }
  const states = ['alive', 'suspect', 'dead', 'leaving', 'left', 'joining'] as const
  return states.map((state, i) => ({
    nodeId: `n${i + 1}`,
    storeId: `s${i + 1}`,
    peerAddress: `10.0.0.${i + 1}:8080`,
    clientAddress: `h${i + 1}.example:8080`,
    zone: 'a',
    incarnation: i + 2,
    heartbeat: 100 + i,
    state,
    load,
    leads: [
      { shard: i, term: 4 },
      { shard: i + 10, term: 5 },
    ],
  }))
}

/** Decodes heartbeats as the server does, merges them into a real view, and encodes that view as the next response. */
const heartbeats: Family = {
  name: 'heartbeat',
  rejects: 'INVALID_ARGUMENT',
  share: 1,
  open: async random => {
    const records = memberRecords()
    const [self, ...peers] = records.map(writeMember)
    const clusterId = 'c1'
    const corpus = [
      encodeMessage(HeartbeatRequest, { self, peers, clusterId, wallMs: 1_700_000_000_000n, clusterMs: 1n }),
      encodeMessage(HeartbeatRequest, { self, peers: [], clusterId, wallMs: 0n, clusterMs: 0n }),
    ]
    const mutator = new Mutator(corpus, { isText: true })
    const service = new FakeService()
    const detector = new Detector({ ...records[0]!, incarnation: 1 }, defaultSettings(), random, 0)
    for (const record of records.slice(1)) detector.register(record)
    let now = 0
    service.heartbeat = ({ view }) => {
      detector.receive(view, now)
      now += 500
      detector.tick(now)
      return { clusterId, view: detector.payload(), wallMs: 1, clusterMs: 1 }
    }
    const handlers = handlersOn(service, serving => new ClusterNodeHandlers(serving).handlers())
    return {
      run: each => {
        const response = unaryNow(handlers.heartbeat, clusterNodeMethods.heartbeat, mutator.next(each))
        if (response === null) return 'rejected'
        const sent = decodeMessage(HeartbeatResponse, response)
        const received = readMembers(undefined, sent.peers)
        // Only registered nodes are members, whatever the heartbeats report.
        if (received.length !== records.length || sent.peers.length !== records.length)
          throw new Error(`${sent.peers.length} members are sent, ${received.length} of them readable`)
        return 'taken'
      },
    }
  },
}

// --- Commands --------------------------------------------------------------------------------------------------------

const words = [
  ...[
    'k',
    'k2',
    '{k}a',
    '{k}b',
    'h',
    'l',
    's',
    'z',
    '',
    'EX',
    'PX',
    'EXAT',
    'NX',
    'XX',
    'GT',
    'KEEPTTL',
    'GET',
    'IFEQ',
  ],
  ...[
    'COUNT',
    'MATCH',
    'WITHSCORES',
    'LIMIT',
    'REV',
    'BYSCORE',
    'BYLEX',
    'LEFT',
    'RIGHT',
    'INCR',
    'CH',
    '*',
    '[a-z]*',
  ],
  ...[
    '0',
    '1',
    '-1',
    '10',
    '007',
    '+1',
    ' 1',
    '1.5',
    '-0',
    'nan',
    'inf',
    '-inf',
    '(1',
    '[a',
    '(a',
    '+',
    '-',
    '1e400',
  ],
  ...[
    '9223372036854775807',
    '-9223372036854775808',
    '9223372036854775808',
    '9007199254740993',
    '99999999999999',
  ],
  ...[
    '[[[[[[[[[[[*',
    'a'.repeat(1_024),
    'a'.repeat(1_025),
    '\u00e9',
    '*a*a*a*a*a*a*a*a*b',
    'NOVALUES',
    'TYPE',
    'string',
  ],
]

function someArgument(random: Prng): Buffer {
  return random.below(12) === 0
    ? Buffer.from(random.bytes(random.below(40)))
    : text(words[random.below(words.length)]!)
}

function someRequest(random: Prng): CommandRequest {
  const names = [...commands.keys()]
  const command = names[random.below(names.length)]!
  const arity = commands.get(command)!.arity
  const max = Math.min(arity.max, arity.min + 5)
  const count = random.below(8) === 0 ? random.below(8) : arity.min + random.below(max - arity.min + 1)
  const args = Array.from({ length: count }, () => someArgument(random))
  // Usually picks a key of the command's type, so that the command finds a matching value.
  const own = { L: 'l', R: 'l', S: 's', Z: 'z', H: 'h' }[command[0]!]
  if (args.length > 0 && own !== undefined && random.below(3) > 0) args[0] = text(own)
  const session =
    random.below(4) > 0
      ? null
      : { id: random.bytes(16), sequence: 1 + random.below(5), ackedBelow: random.below(3) }
  const call: Call = {
    command: random.below(10) === 0 ? command.toLowerCase() : command,
    args,
    session,
    read: random.below(4) === 0 ? 'stale' : 'linearizable',
    forward: true,
    hops: 0,
    shard: null,
    timeoutMs: 1,
  }
  return { ...writeRequest(call), id: BigInt(random.below(1000)) }
}

export function requestCorpus(random: Prng): Buffer[] {
  const requests = Array.from({ length: 200 }, () => encodeMessage(CommandRequest, someRequest(random)))
  const transfer = { shard: 3, snapshot: 'f'.repeat(32), part: 'rows.0', position: 65_536, length: 65_536 }
  return [...requests, encodeMessage(CommandRequest, writeTransfer(transfer))]
}

/** Half are mutated bytes, and half are well-formed requests with nonsensical arguments. */
export function requestBytes(random: Prng, mutator: Mutator): Uint8Array {
  return random.below(2) === 0 ? mutator.next(random) : encodeMessage(CommandRequest, someRequest(random))
}

/** A node's state grows, so it is replaced after this many inputs to bound its size and the time of a scan. */
export const inputsOfOneShard = 5_000

const unaryCommands: Family = {
  name: 'run-command',
  rejects: 'a status with one of our codes',
  share: 1,
  isStateful: true,
  open: async random => {
    const mutator = new Mutator(requestCorpus(random))
    let inputs = 0
    let handler: unknown
    return {
      run: each => {
        if (inputs++ % inputsOfOneShard === 0)
          handler = handlersOn(new OneShard(random), serving =>
            new ClusterNodeHandlers(serving).handlers(),
          ).runCommand
        const bytes = requestBytes(each, mutator)
        return unaryLater(handler, clusterNodeMethods.runCommand, bytes).then(response => {
          if (response === null) return 'rejected'
          decodeMessage(CommandResponse, response)
          return 'taken'
        })
      },
    }
  },
}

/** A stream of requests, some of them bad, gets one response per request, in order, and then ends. */
const streamedCommands: Family = {
  name: 'stream-command',
  rejects: 'an error in band',
  share: 0.25,
  isStateful: true,
  open: async random => {
    const mutator = new Mutator(requestCorpus(random))
    let inputs = 0
    let open: (stream: FakeStream) => void
    return {
      run: async each => {
        if (inputs++ % inputsOfOneShard === 0) {
          const handlers = handlersOn(new OneShard(random), serving =>
            new ClusterNodeHandlers(serving).handlers(),
          )
          open = handlers.streamCommand as unknown as typeof open
        }
        const stream = new FakeStream()
        open(stream)
        const ids: (bigint | null)[] = []
        for (let i = 1 + each.below(6); i > 0; i--) {
          const bytes = Buffer.from(requestBytes(each, mutator))
          const request = clusterNodeMethods.streamCommand.requestDeserialize(bytes)
          ids.push(
            request.message === null
              ? 0n
              : request.message.transfer === undefined
                ? request.message.id
                : null,
          )
          stream.emit('data', request)
        }
        stream.emit('end')
        for (let turns = 0; stream.ends === 0 && turns < 1_000; turns++) await Promise.resolve()
        stream.emit('close')
        throwUnexpected()
        if (stream.ends !== 1 || stream.written.length !== ids.length)
          throw new Error(`${stream.written.length} answers to ${ids.length} requests, ${stream.ends} ends`)
        let outcome: Outcome = 'taken'
        stream.written.forEach((bytes, i) => {
          const response = decodeMessage(CommandResponse, bytes)
          if (response.code === 'INTERNAL') throw new Error(`INTERNAL: ${response.error}`)
          if (response.code !== '') outcome = 'rejected'
          if (response.code === '' && ids[i] !== null && response.id !== ids[i])
            throw new Error(`answer ${i} has the id ${response.id}, asked was ${ids[i]}`)
        })
        return outcome
      },
    }
  },
}

// --- Peer responses --------------------------------------------------------------------------------------------------

function replies(random: Prng): Reply[] {
  const value = random.bytes(20)
  return [
    { kind: 'nil' },
    { kind: 'value', value },
    { kind: 'success', success: true, integer: 3 },
    { kind: 'count', count: -5 },
    { kind: 'list', items: [{ key: text('a'), value }, { key: text('\xff') }, {}], cursor: text('17') },
  ]
}

const errorDetails: Family = {
  name: 'error-details',
  rejects: 'null: the status is told as it is',
  share: 1,
  open: async () => {
    const info = { reason: 'NOT_LEADER', metadata: { leader: '10.0.0.1:8080' } }
    const mutator = new Mutator([encodeRichStatus(status.UNAVAILABLE, 'no leader here', info)])
    return {
      run: each => {
        const trailers = [statusDetailsKey, Buffer.from(mutator.next(each)).toString('base64')]
        return remoteErrorIn(trailers) === null ? 'rejected' : 'taken'
      },
    }
  },
}

/** Snapshot chunks from a peer that sends anything. A chunk is passed on only if it matches its checksum. */
const chunks: Family = {
  name: 'chunk',
  rejects: 'CORRUPT, OUTCOME_UNKNOWN, the code of the answer',
  share: 0.5,
  open: async random => {
    const bytes = random.bytes(200)
    const other = random.bytes(64)
    const corpus = [bytes, other, new Uint8Array(0)].map(each =>
      encodeMessage(CommandResponse, writeChunk(each, crc32(each))),
    )
    const known = new Set([bytes, other].map(each => Buffer.from(each).toString('hex')).concat(''))
    const mutator = new Mutator(corpus)
    return {
      run: each => {
        const transfer = { shard: 1, snapshot: 's', part: 'rows.0', position: 0, length: 200 }
        try {
          const chunk = chunkIn(Buffer.from(mutator.next(each)), transfer, '10.0.0.9:8080')
          const got = Buffer.from(chunk).toString('hex')
          // A response without bytes has the checksum 0, which is correct for empty data.
          if (!known.has(got)) throw new Error(`a chunk that nobody wrote: ${got}`)
          return 'taken'
        } catch (error) {
          if (isError(error, 'CORRUPT') || isError(error, 'OUTCOME_UNKNOWN') || error instanceof RemoteError)
            return 'rejected'
          throw error
        }
      },
    }
  },
}

// --- Responses to clients --------------------------------------------------------------------------------------------

/** The TypeScript client decodes a response to the value that its types promise, or to an error. */
const clientReplies: Family = {
  name: 'client-reply',
  rejects: 'CallError, RangeError for what no number holds, or what protobuf throws',
  share: 1,
  open: async random => {
    const kinds = [
      'value',
      'text',
      'integer',
      'maybeInteger',
      'maybeFloat',
      'boolean',
      'done',
      'list',
    ] as const
    const all = [...kinds, 'values', 'maybeList', 'record', 'scored'] as const
    const mutator = new Mutator(
      replies(random).map(reply =>
        encodeMessage(CommandResponse, writeResponse({ reply, revision: 77, lagMs: 3 }, 9n)),
      ),
    )
    return {
      run: each => {
        let response: CommandResponse
        try {
          response = decodeMessage(CommandResponse, mutator.next(each))
        } catch {
          return 'rejected'
        }
        const access = each.below(2) === 0 ? 'read' : 'write'
        try {
          const spec = { name: 'X', access, reply: all[each.below(all.length)]! } as const
          const reply: unknown = readClientReply(spec, response, decodeText)
          if (typeof reply === 'number' && !(spec.reply === 'maybeFloat' || Number.isSafeInteger(reply)))
            throw new Error(`${spec.reply} ${reply}`)
          return 'taken'
        } catch (error) {
          if (error instanceof CallError || error instanceof RangeError) return 'rejected'
          throw error
        }
      },
    }
  },
}

/** A shard map from a node that sends anything. Each shard resolves to an address or to none. */
const shardMaps: Family = {
  name: 'shard-map',
  rejects: 'a map that is not taken',
  share: 1,
  open: async () => {
    const node = (i: number) => ({
      nodeId: `n${i}`,
      address: `10.0.0.${i}:8080`,
      clientAddress: i === 2 ? '' : `h${i}:8080`,
      state: 'alive',
    })
    const good = MapResponse.fromPartial({
      clusterId: 'c1',
      epoch: 7n,
      shardCount: 4,
      nodes: [1, 2, 3].map(node),
      leaders: ['n1', 'n2', '', 'n9'],
    })
    const mutator = new Mutator([encodeMessage(MapResponse, good)], { isText: true })
    return {
      run: each => {
        const known = new ShardMap(['10.0.0.1:8080'])
        const shards = ['', 'k', '{k}a', '\u00e9'].map(text)
        let isTaken = false
        for (let i = 1 + each.below(2); i > 0; i--) {
          let map: ReturnType<typeof MapResponse.create> | null = null
          try {
            map = decodeMessage(MapResponse, mutator.next(each))
          } catch {
            // gRPC reports this, and the client tries the next node.
          }
          if (map !== null) isTaken = known.take(map, known.mark())
          for (const key of shards) {
            const shard = known.shardOf(key)
            if (!Number.isInteger(shard) || shard < 0 || shard >= 16_384) throw new Error(`place ${shard}`)
            const leader = known.leaderOf(shard)
            if (leader !== null && typeof leader !== 'string') throw new Error(`leader ${leader}`)
            if (leader !== null) known.forget(shard, known.learn(shard, leader))
          }
          if (!known.addresses().every(address => typeof address === 'string')) throw new Error('addresses')
        }
        return isTaken ? 'taken' : 'rejected'
      },
    }
  },
}

export const grpcFamilies: readonly Family[] = [
  peerFrames,
  readRounds,
  handshakes,
  peerStreams,
  queries,
  heartbeats,
  unaryCommands,
  streamedCommands,
  errorDetails,
  chunks,
  clientReplies,
  shardMaps,
]
