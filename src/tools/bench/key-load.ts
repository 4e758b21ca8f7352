/** Load for key commands. Each command is sent to the leader of its key's shard. */
import { randomBytes } from 'node:crypto'
import { shardOfSlot, slotOf } from '../../base/api/slot.ts'
import type { CommandRequest } from '../../base/gen/clusterpb/cluster.ts'
import type { MapResponse } from '../../base/gen/roundhouse/v1/admin.ts'
import { Prng } from '../../base/lib/prng.ts'
import type { Done } from './drive.ts'
import { type Load, sendAll } from './load.ts'
import { type LoadConnection, openConnection } from './load-connection.ts'
import type { BenchPlan, BenchProgress, CallKind, KeyWorkload } from './ports.ts'
import { Router } from './router.ts'
import type { BenchCluster } from './shared/ports.ts'
import { Workload } from './workload.ts'
import { WriteSession } from './write-session.ts'

/** Limits on the keys and total value bytes per command during fill and cleanup. */
const fillKeys = 500
const fillBytes = 256 * 1024

export function workloadOf(plan: BenchPlan, name: KeyWorkload): Workload {
  return new Workload(name, plan, plan.batch, new Prng(randomBytes(4).readUInt32LE()))
}

export class KeyLoad implements Load {
  private readonly workload: Workload
  readonly routers: readonly [Router<LoadConnection<CommandRequest>>]
  private readonly sessions: readonly WriteSession[] | null

  constructor(
    plan: BenchPlan,
    cluster: BenchCluster,
    map: MapResponse,
    workload: Workload,
    calls: CallKind,
    inFlight: number,
  ) {
    this.workload = workload
    this.routers = [routerOf(plan, cluster, map, calls)]
    this.sessions = WriteSession.forSlots(plan.hasSessions, inFlight)
  }

  readonly start = (slot: number, done: Done): void => {
    const { request, isWrite, bytes } = this.workload.next()
    if (isWrite && this.sessions !== null) this.sessions[slot]!.stamp(request)
    this.routers[0].connection(request.key, slot).send(request, failure => done(failure, bytes))
  }
}

/** Writes or deletes all keys. Throws BENCH if the cluster rejects a command. */
export async function overKeys(
  plan: BenchPlan,
  cluster: BenchCluster,
  phase: 'fill' | 'clean-up',
  onProgress: (progress: BenchProgress) => void,
  signal: AbortSignal,
): Promise<void> {
  const map = await cluster.map()
  const router = routerOf(plan, cluster, map, 'unary')
  const workload = workloadOf(plan, 'set')
  const step = Math.max(1, Math.min(fillKeys, Math.floor(fillBytes / Math.max(1, plan.valueBytes))))
  try {
    await sendAll({
      phase,
      label: '',
      total: plan.keys,
      onProgress,
      signal,
      parts: partsOf(plan.keys, step, number =>
        shardOfSlot(slotOf(Buffer.from(workload.keyName(number))), map.shardCount),
      ),
      sizeOf: numbers => numbers.length,
      send: (numbers, slot, respond) => {
        const { request } = phase === 'fill' ? workload.fill(numbers) : workload.clear(numbers)
        router.connection(request.key, slot).send(request, respond)
      },
    })
  } finally {
    router.close()
  }
}

/** Groups key numbers into single-shard batches of at most `step`, because a command writes one log entry per shard. */
export function* partsOf(
  keys: number,
  step: number,
  shardOf: (number: number) => number,
): Generator<readonly number[]> {
  const waiting = new Map<number, number[]>()
  for (let number = 0; number < keys; number++) {
    const shard = shardOf(number)
    const part = waiting.get(shard) ?? []
    if (part.length === 0) waiting.set(shard, part)
    part.push(number)
    if (part.length < step) continue
    waiting.delete(shard)
    yield part
  }
  yield* waiting.values()
}

function routerOf(plan: BenchPlan, cluster: BenchCluster, map: MapResponse, calls: CallKind) {
  return new Router(plan, cluster, map, address => openConnection(address, calls, cluster.security))
}
