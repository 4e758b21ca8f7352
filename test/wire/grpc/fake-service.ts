/** A fake node behind the service ports. It records calls and returns what the test specifies. */

import { noLimit } from '../../../src/base/api/databases.ts'
import { shardingOf } from '../../../src/base/api/slot.ts'
import { RoundhouseError } from '../../../src/base/errors.ts'
import { fromUtf8 } from '../../../src/base/lib/bytes.ts'
import { systemClock } from '../../../src/base/lib/clock.ts'
import { silentLogger } from '../../../src/base/lib/logger.ts'
import type { ClusterStatus, RebalanceStatus } from '../../../src/cluster/node/control/ports.ts'
import type { NodeService } from '../../../src/cluster/node/node-service.ts'
import {
  type Call,
  type CallReceiver,
  type CallResult,
  type Heartbeat,
  type Identity,
  type PeerService,
  passOutcome,
  type Transfer,
} from '../../../src/cluster/node/ports.ts'
import { Channels } from '../../../src/cluster/node/pubsub/channels.ts'
import type { PopService } from '../../../src/cluster/node/pubsub/ports.ts'
import type { GeoWatchService } from '../../../src/cluster/node/watch/ports.ts'
import type { PeerMessage, RoundFrame } from '../../../src/cluster/shard/ports.ts'
import { FakeStreams } from './fake-streams.ts'
import { FakeWatches } from './fake-watches.ts'

export const noRebalance: RebalanceStatus = {
  state: 'idle',
  movesDone: 0,
  movesTotal: 0,
  bytesDone: 0,
  bytesTotal: 0,
  bytesPerSecond: 0,
  etaSeconds: null,
  blockedBy: null,
}

export const someLag: ClusterStatus['lagging'][number] = {
  shard: 0,
  node: 'n2',
  isVoter: true,
  state: 'log',
  bytes: 2_048,
  secondsLeft: 7,
  isHurried: false,
  isThrottled: false,
}

export const someStatus: ClusterStatus = {
  lagging: [],
  clusterId: 'c1',
  epoch: 7,
  level: 1,
  timeMs: 1_700_000_000_005,
  shardCount: 2,
  nodes: [
    {
      nodeId: 'n1',
      address: '10.0.0.1:8080',
      clientAddress: 'one.example:8080',
      state: 'alive',
      zone: 'a',
      replicas: 2,
      leaders: 1,
      disk: 'nearly_full',
      level: 2,
    },
  ],
  shards: [
    { shardId: 0, slots: [0, 8192], term: 3, leader: 'n1', voters: ['n1'], learners: [], applied: 12 },
    {
      shardId: 1,
      slots: [8192, 16384],
      term: 4,
      leader: null,
      voters: ['n1'],
      learners: ['n2'],
      applied: 2 ** 40,
    },
  ],
  meta: { shardId: 4096, slots: [0, 0], term: 1, leader: 'n1', voters: ['n1'], learners: [], applied: 3 },
  rebalance: {
    ...noRebalance,
    state: 'running',
    movesDone: 1,
    movesTotal: 4,
    bytesDone: 2 ** 33,
    etaSeconds: 1.2,
  },
  isRestoring: false,
  backups: [],
  archives: [],
}

export const value = (text: string): CallResult => ({
  reply: { kind: 'value', value: fromUtf8(text) },
  revision: 0,
  lagMs: 0,
})

export const nothing: CallResult = { reply: { kind: 'nil' }, revision: 0, lagMs: 0 }

function noCopy(id: string): never {
  throw new RoundhouseError('NO_SUCH_TRANSFER', { id })
}

export class FakeService implements NodeService {
  readonly sharding = () => shardingOf(this.status())
  readonly nodeId = 'n1'
  readonly streams = new FakeStreams()
  readonly databases: NodeService['databases'] = {
    status: () => [],
    pressure: () => undefined,
    checkFit: async () => undefined,
    limits: async () => [],
    list: async () => [],
    change: async ({ database }) => noLimit(database),
  }
  readonly placement: NodeService['placement'] = {
    catchUp: async () => {},
    preview: () => Promise.reject(new RoundhouseError('UNKNOWN_NODE', { node: 'n9', known: 'n1' })),
    setFactor: async ({ factor }) => void this.actions.push(`factor ${factor}`),
    setShardCount: async count => void this.actions.push(`shard count ${count}`),
    move: async ({ shard, to }) => void this.actions.push(`move ${shard} ${to}`),
    unpin: async shard => void this.actions.push(`unpin ${shard}`),
  }
  readonly eventLog: NodeService['eventLog'] = {
    list: async () => ({ events: [], cursor: 0, omitted: 0, isCurrent: true }),
    record: async () => {},
    backupMs: () => null,
  }
  readonly watches = new FakeWatches()
  geoWatches: GeoWatchService = { open: () => Promise.reject(new Error('no things here')) }
  readonly channels = new Channels({
    clock: systemClock,
    others: () => [],
    peers: null as never,
    log: silentLogger,
  })
  readonly producers: NodeService['producers'] = null as never
  readonly scripts: NodeService['scripts'] = { modeOf: () => 'alone' }
  readonly scanCursors: NodeService['scanCursors'] = {
    encode: () => 0,
    known: () => fromUtf8('0'),
    decode: async () => fromUtf8('0'),
  }
  readonly replication: NodeService['replication'] = { wait: async () => 0 }
  readonly top: NodeService['top'] = async () => ({
    total: { reads: 0, writes: 0, bytes: 0, timeUs: 0 },
    rows: [],
    missing: [],
  })
  readonly slowCalls: NodeService['slowCalls'] = async () => ({ calls: [], missing: [] })
  readonly pops: PopService = { take: pop => pop.pop() }
  readonly keyNotifications: NodeService['keyNotifications'] = { join: async subscribe => subscribe() }
  readonly tracking: NodeService['tracking'] = {
    open: () => ({
      ready: Promise.resolve(),
      track() {},
      untrack() {},
      untrackAll() {},
      trackPrefix() {},
      trackAll: () => () => {},
      close() {},
    }),
  }
  readonly staging: NodeService['staging'] = { stage: async () => [], publish: async () => {} }
  readonly archives: NodeService['archives'] = {
    requireCluster() {},
    open: async () => 1,
    read: async () => new Uint8Array(0),
    noteGap: async () => {},
    remove: async () => {},
    status: () => [],
  }
  readonly images: NodeService['images'] = {
    write: async () => {},
    install: async ({ id }, authorize) => {
      authorize?.({ id, parts: [], revision: 0, keys: [[0, 1]], streams: [], lastRecordMs: 0 })
      return 'installed'
    },
  }
  readonly copies: NodeService['copies'] = {
    create: async () => noCopy(''),
    takeBarrier: async () => ({ shards: [], heldMs: 0 }),
    read: async (_, { snapshot }) => noCopy(snapshot),
    drop: async () => {},
    restore: async () => null,
  }
  readonly rewinds: NodeService['rewinds'] = {
    inspect: async () => [],
    hold: () => Promise.reject(new RoundhouseError('RESTORE_ENDED', {})),
    change: () => Promise.reject(new RoundhouseError('RESTORE_ENDED', {})),
    release: async () => {},
  }
  readonly metrics: NodeService['metrics'] = {
    report: async () => {},
    of: async () => ({ second: 0, rows: [], heat: '', clockAheadMs: 0, stats: {} }),
    ring: () => null,
  }
  readonly calls: Call[] = []
  readonly heartbeats: Heartbeat[] = []
  readonly replaced: { dead: string; replacement: string }[] = []
  readonly left: { node: string; allowUnderReplicated: boolean }[] = []
  readonly actions: string[] = []
  serving = true
  onExecute: (call: Call) => Promise<CallResult> = async () => nothing
  onReadChunk: (transfer: Transfer) => Promise<Uint8Array> = async transfer => {
    throw new RoundhouseError('NO_SUCH_TRANSFER', { id: transfer.snapshot })
  }
  view: Heartbeat['view'] = []

  submit(call: Call, receiver: CallReceiver): void {
    this.calls.push(call)
    passOutcome(this.onExecute(call), receiver)
  }

  heartbeat(heartbeat: Heartbeat): Heartbeat {
    this.heartbeats.push(heartbeat)
    return { clusterId: 'c1', view: this.view, wallMs: 1_700_000_000_000, clusterMs: 1_700_000_000_005 }
  }

  readChunk(transfer: Transfer): Promise<Uint8Array> {
    return this.onReadChunk(transfer)
  }

  status(): ClusterStatus {
    return someStatus
  }

  stats(): Readonly<Record<string, number>> {
    return { fsyncs: 42 }
  }

  async passwordUse() {
    return { passwords: [], missing: [] }
  }

  readonly administration: NodeService['administration'] = {
    leave: async (node, allowUnderReplicated) => {
      if (node === 'n9') throw new RoundhouseError('UNKNOWN_NODE', { node, known: 'n1' })
      this.left.push({ node, allowUnderReplicated })
    },
    cancelLeave: async node => void this.actions.push(`cancel ${node}`),
    replace: async (dead, replacement) => void this.replaced.push({ dead, replacement }),
    async verify(shard) {
      const digest = { count: 3, sum: 0xab, mixed: 0xcd }
      const replicas = [{ node: 'n1', replica: 7, state: 'equal', digest }] as const
      return { shard, index: 9, verdict: 'equal', replicas }
    },
    pauseRebalance: async isPaused => void this.actions.push(isPaused ? 'pause' : 'resume'),
    setRebalanceSpeed: async isFullSpeed => void this.actions.push(isFullSpeed ? 'full-speed' : 'yield'),
  }

  isHealthy(): boolean {
    return this.serving
  }

  async checkStop(): ReturnType<NodeService['checkStop']> {
    return []
  }

  async claimStop(): ReturnType<NodeService['claimStop']> {
    return []
  }

  async announceTermination(): Promise<boolean> {
    return false
  }

  isServing(): boolean {
    return this.serving
  }
}

export class FakePeerService implements PeerService {
  readonly received: { from: string; messages: readonly PeerMessage[] }[] = []
  readonly admitted: Identity[] = []
  readonly rounds: { from: string; frame: RoundFrame }[] = []
  onAdmit: (from: Identity) => void = () => {}
  onReceive: (from: string, messages: readonly PeerMessage[]) => void = () => {}
  onRequest: (from: Identity, method: string, body: string) => Promise<string> = async (
    _from,
    _method,
    body,
  ) => body

  admit(from: Identity): void {
    this.onAdmit(from)
    this.admitted.push(from)
  }

  receive(from: string, messages: readonly PeerMessage[]): void {
    this.received.push({ from, messages })
    this.onReceive(from, messages)
  }

  receiveRound(from: string, frame: RoundFrame): void {
    this.rounds.push({ from, frame })
  }

  handleRequest(from: Identity, method: string, body: string): Promise<string> {
    return this.onRequest(from, method, body)
  }
}
