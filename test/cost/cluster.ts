/** The nodes of a built checkout in this process, on the simulated clock, network and disk latency. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { unsettledReason } from '../../src/base/api/cluster-readiness.ts'
import { StatusResponse } from '../../src/base/gen/roundhouse/v1/admin.ts'
import { silentLogger } from '../../src/base/lib/logger.ts'
import { framePrefixBytes } from '../../src/base/net/grpc/frame.ts'
import type { FileLoader } from '../../src/base/system/file-loader.ts'
import type { Checkpointer } from '../../src/cluster/shard/upkeep/checkpointer.ts'
import type { readSettings } from '../../src/server/config/settings.ts'
import type { startNode } from '../../src/server/start-node.ts'
import type { GrpcPeers } from '../../src/wire/peer/transport.ts'
import { diskCounters } from '../support/simulation/disk.ts'
import { networkCounters } from '../support/simulation/network.ts'
import { simulate } from '../support/simulation/simulate.ts'
import {
  holdDuringLmdbThread,
  loadWithoutThread,
  type Store,
  threadCounters,
} from '../support/simulation/threads.ts'
import { elapse, hold, nowMs } from '../support/simulation/world.ts'
import { grpcConnection, grpcRequest, respConnection, responseTo, respRequest } from './clients.ts'

/** `startCluster` adds the ports of the other nodes. */
export const ports: [number, ...number[]] = [8081]
/** Spreads clients evenly over the nodes. */
export const portOf = (client: number): number => ports[client % ports.length]!
const idOf = (port: number) => `node${port - ports[0] + 1}`
const pollMs = 250
const settleMsMax = 120_000

export interface Cluster {
  /** The totals of all nodes. A message is a Raft message, a frame of a read round, or a forwarded call. */
  counters(): { readonly messages: number; readonly socketWrites: number; readonly syncs: number }
  /** Moves all rows from the memtables to LMDB. */
  checkpoint(): Promise<void>
}

export async function startCluster(checkout: string, directory: string, nodes: number): Promise<Cluster> {
  while (ports.length < nodes) ports.push(ports[0] + ports.length)
  simulate()
  /** Later paths are those of earlier releases. */
  const load = <Exports>(...paths: string[]) => {
    const files = paths.map(path => join(checkout, 'dist', path))
    return import(pathToFileURL(files.find(existsSync) ?? files[0]!).href) as Promise<Exports>
  }
  const resume = hold()
  const config = await load<{ readSettings: typeof readSettings }>('server/config/settings.js', 'config.js')
  const server = await load<{ startNode: typeof startNode }>('server/start-node.js')
  const transport = await load<{ GrpcPeers: typeof GrpcPeers }>('wire/peer/transport.js', 'peer/transport.js')
  const shard = await load<{ Checkpointer: typeof Checkpointer }>(
    'cluster/shard/upkeep/checkpointer.js',
    'shard/upkeep/checkpointer.js',
    'shard/checkpointer.js',
  )
  const state = await load<{ LmdbStateStore: { prototype: Store } }>(
    'storage/state/lmdb/lmdb-state.js',
    'storage/state/lmdb-state.js',
    'storage/lmdb-state.js',
  )
  holdDuringLmdbThread(state.LmdbStateStore.prototype)
  const loaders = ['base/system/file-loader.js', 'system/file-loader.js']
  if (loaders.some(path => existsSync(join(checkout, 'dist', path))))
    loadWithoutThread((await load<{ FileLoader: typeof FileLoader }>(...loaders)).FileLoader.prototype)
  resume()
  const messages = countMessages(transport.GrpcPeers.prototype)
  const checkpointers = new Set<Checkpointer>()
  const { startNext } = shard.Checkpointer.prototype
  shard.Checkpointer.prototype.startNext = function (...args) {
    checkpointers.add(this)
    startNext.apply(this, args)
  }

  for (const [i, port] of ports.entries()) {
    const flags = {
      'node-id': idOf(port),
      host: '127.0.0.1',
      port: String(port),
      'data-dir': join(directory, idOf(port)),
      'disk-reserve': '0',
      'journal-budget': '256MiB',
      'scrub-interval': '0',
      ...(i === 0 ? { bootstrap: 'true' } : { seed: `127.0.0.1:${ports[0]}` }),
    }
    await server.startNode(config.readSettings(flags, {}), silentLogger, new AbortController().signal)
  }
  await settle()
  await fillFirstSegment()
  shard.Checkpointer.prototype.startNext = startNext
  return {
    counters: () => ({ messages: messages(), ...networkCounters, syncs: diskCounters.syncs }),
    async checkpoint() {
      for (const each of checkpointers) each.checkpointSoon()
      await untilNoWorkerIsBusy()
    },
  }
}

function countMessages(peers: GrpcPeers): () => number {
  let count = 0
  const { send, sendRound, submit } = peers
  peers.send = function (node, trafficClass, frame) {
    count += frame.length
    send.call(this, node, trafficClass, frame)
  }
  peers.sendRound = function (node, frame) {
    count++
    sendRound.call(this, node, frame)
  }
  peers.submit = function (address, outgoing) {
    count++
    submit.call(this, address, outgoing)
  }
  return () => count
}

async function settle(): Promise<void> {
  const connection = grpcConnection(ports[0])
  for (;;) {
    await elapse(pollMs)
    const response = await responseTo(connection, grpcRequest('/roundhouse.v1.Admin/Status', Buffer.alloc(0)))
    const status = StatusResponse.decode(response.subarray(framePrefixBytes))
    const reason = unsettledReason(status, ports.map(idOf))
    if (reason === null) return untilNoWorkerIsBusy()
    if (nowMs() > settleMsMax) throw new Error(`the cluster did not settle: ${reason}`)
  }
}

/** The first change of the journal's segment runs new code, which would discard optimized code in the middle of a run. */
async function fillFirstSegment(): Promise<void> {
  const connection = respConnection(ports[0])
  for (let i = 0; i < 9; i++)
    await responseTo(connection, respRequest([['SET', 'filler', 'x'.repeat(2 ** 19)]]))
  await responseTo(connection, respRequest([['DEL', 'filler']]))
  await untilNoWorkerIsBusy()
}

async function untilNoWorkerIsBusy(): Promise<void> {
  for (let before = -1; before !== threadCounters.workerRequests; await elapse(pollMs))
    before = threadCounters.workerRequests
}
