/** The fixed workloads of the cost meter. Clients are spread evenly over the nodes, and keys over all shards. */

import { CommandRequest } from '../../src/base/gen/clusterpb/cluster.ts'
import { sha1Hex } from '../../src/base/lib/digest.ts'
import { after, elapse, random } from '../support/simulation/world.ts'
import {
  type Client,
  type Connection,
  grpcConnection,
  grpcRequest,
  type Request,
  respConnection,
  responseTo,
  respRequest,
} from './clients.ts'
import { type Cluster, portOf, ports } from './cluster.ts'
import { jobClients } from './jobs.ts'
import { grpcProducers, kafkaConsumers, kafkaProducers } from './streams.ts'

export interface Workload {
  /** What one operation is. */
  readonly operation: string
  readonly operationsPerRequest: number
  /** The default is 3. */
  readonly nodes?: number
  /** The measured requests of all clients together. Three times as many warm up the compiler. */
  readonly requests: number
  /** Whether the nodes' ticks, heartbeats and polls continue during a round. */
  readonly hasPeriodicWork?: boolean
  /** Whether the network is slow, and its round trips between nodes are counted. The workload must have one client. */
  readonly countsRoundTrips?: boolean
  readonly setUp: (cluster: Cluster) => Promise<readonly Client[]>
}

const keyCount = 10_000
const value = 'v'.repeat(128)
const times = <Item>(count: number, create: (i: number) => Item) =>
  Array.from({ length: count }, (_, i) => create(i))
const anyKey = () => `key:${random.below(keyCount)}`

type Words = readonly string[]

const respClients = (next: () => readonly Words[]) =>
  times(16 * ports.length, i => ({ connection: respConnection(portOf(i)), next: () => respRequest(next()) }))

/** One connection per node, which the clients share. */
function grpcClients(count: number, next: () => Request): Client[] {
  const connections = ports.map(grpcConnection)
  return times(count, i => ({ connection: connections[i % connections.length]!, next }))
}

/** Stores every key in LMDB. */
async function loadKeys(cluster: Cluster): Promise<void> {
  const commands = times(keyCount, i => ['SET', `key:${i}`, value])
  await responseTo(respConnection(ports[0]), respRequest(commands))
  await cluster.checkpoint()
}

function overResp(operation: string, requests: number, next: () => readonly Words[]): Workload {
  return { operation, operationsPerRequest: 1, requests, setUp: async () => respClients(next) }
}

function pipelined(name: 'SET' | 'GET', depth: number, requests: number): Workload {
  return {
    operation: `${name} over RESP${depth === 1 ? '' : `, in pipelines of ${depth}`}`,
    operationsPerRequest: depth,
    requests,
    async setUp(cluster) {
      if (name === 'GET') await loadKeys(cluster)
      return respClients(() =>
        times(depth, () => (name === 'GET' ? [name, anyKey()] : [name, anyKey(), value])),
      )
    },
  }
}

/** The pipeline is longer than any share, and the probe's calls keep that share at its smallest. */
const bulkBesideProbe: Workload = {
  operation: 'SET over RESP, in one pipeline of 6,000 beside a client that sends single GETs',
  operationsPerRequest: 6_000,
  requests: 1,
  async setUp() {
    const [bulk, probe] = [respConnection(ports[0]), respConnection(ports[0])]
    const get = respRequest([['GET', 'probe']])
    await responseTo(probe, respRequest([['SET', 'probe', value]]))
    const connection: Connection = async (request, done) => {
      for (let i = 0; i < 300; i++) await responseTo(probe, get)
      let isLoading = true
      const loaded = responseTo(bulk, request).finally(() => (isLoading = false))
      while (isLoading) await Promise.all([responseTo(probe, get), elapse(5)])
      done(await loaded)
    }
    return [{ connection, next: () => respRequest(times(6_000, () => ['SET', anyKey(), value])) }]
  },
}

function unary(command: 'SET' | 'GET', requests: number): Workload {
  const args = command === 'SET' ? [Buffer.from(value)] : []
  const message = () =>
    CommandRequest.encode(CommandRequest.fromPartial({ command, key: anyKey(), args })).finish()
  return {
    operation: `${command} by unary gRPC`,
    operationsPerRequest: 1,
    requests,
    async setUp(cluster) {
      if (command === 'GET') await loadKeys(cluster)
      return grpcClients(48, () => grpcRequest('/roundhouse.v1.ClusterNode/RunCommand', message()))
    },
  }
}

const limiter =
  "local n = redis.call('incr', KEYS[1]) if n == 1 then redis.call('expire', KEYS[1], 3600) end return n"

/** One pipeline at a time, at each node in turn. */
function mixed(database: number, more: (user: number) => readonly Words[]): Workload {
  const callsOf = (user: number): Words[] => [
    ['SET', `session:${user}`, value],
    ['GET', `session:${user}`],
    ['EVALSHA', sha1Hex(Buffer.from(limiter)), '1', `limit:${user}`],
    ['MULTI'],
    ['INCR', `visits:${user}`],
    ['EXEC'],
    ['PUBLISH', 'visits', String(user)],
    ...more(user),
  ]
  return {
    operation: `a pipeline of 20 times SET, GET, a script, MULTI and PUBLISH in database ${database}`,
    operationsPerRequest: 1,
    requests: 18,
    countsRoundTrips: true,
    async setUp() {
      const connections = ports.map(respConnection)
      for (const each of connections)
        await responseTo(
          each,
          respRequest([
            ['SELECT', String(database)],
            ['SCRIPT', 'LOAD', limiter],
          ]),
        )
      let sent = 0
      const connection: Connection = (request, done) =>
        connections[sent++ % connections.length]!(request, done)
      return [{ connection, next: () => respRequest(times(20, callsOf).flat()) }]
    },
  }
}

const perBatch = (operation: string, setUp: Workload['setUp']): Workload => ({
  operation: `a batch of 100 records ${operation}`,
  operationsPerRequest: 1,
  requests: 480,
  setUp,
})

/** A node has a third of the shards, and so forwards most calls. */
const onNineNodes = (workload: Workload): Workload => ({
  ...workload,
  operation: `${workload.operation}, on nine nodes`,
  nodes: 9,
})

const idle: Workload = {
  operation: 'an idle second of all three nodes',
  operationsPerRequest: 1,
  requests: 10,
  hasPeriodicWork: true,
  async setUp(cluster) {
    await cluster.checkpoint()
    const nothing = { bytes: Buffer.alloc(0), responses: 0 }
    return [{ connection: (_, done) => after(1_000, () => done(nothing.bytes)), next: () => nothing }]
  },
}

export const workloads: Readonly<Record<string, Workload>> = {
  set: pipelined('SET', 1, 3_840),
  'set-pipelined': pipelined('SET', 16, 480),
  'set-bulk': bulkBesideProbe,
  get: pipelined('GET', 1, 9_600),
  'get-pipelined': pipelined('GET', 16, 1_440),
  'set-nine': onNineNodes(pipelined('SET', 1, 2_880)),
  'get-nine': onNineNodes(pipelined('GET', 1, 7_200)),
  'grpc-set': unary('SET', 3_840),
  'grpc-get': unary('GET', 7_680),
  hset: overResp('HSET over RESP', 2_880, () => [['HSET', anyKey(), `field:${random.below(10)}`, value]]),
  mset: overResp('MSET of ten keys over RESP', 384, () => [
    ['MSET', ...times(10, () => [anyKey(), value]).flat()],
  ]),
  transfer: overResp('MULTI with DECRBY and INCRBY over RESP', 1_200, () => [
    ['MULTI'],
    ['DECRBY', anyKey(), '1'],
    ['INCRBY', anyKey(), '1'],
    ['EXEC'],
  ]),
  mixed: mixed(0, () => []),
  'mixed-database': mixed(1, user => [
    ['MGET', `session:${user}`, `limit:${user}`],
    ['HSCAN', 'none', '0'],
    ['SCAN', '0', 'MATCH', 'none*'],
    ['MULTI'],
    ['HSCAN', 'none', '0'],
    ['EXEC'],
    ['SELECT', '1'],
  ]),
  job: { operation: 'a BullMQ job in database 1', operationsPerRequest: 1, requests: 240, setUp: jobClients },
  'grpc-produce': perBatch('by unary gRPC', grpcProducers),
  'kafka-produce': perBatch('from an idempotent Kafka producer', kafkaProducers),
  'kafka-fetch': perBatch('to a Kafka consumer', kafkaConsumers),
  idle,
}
