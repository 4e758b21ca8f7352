/** Copies all shards as `backup` does, with and without a barrier. Copies that it would accept must have the right total. */

import { maySplitTransaction } from '../../../src/backup/dump/transactions.ts'
import { shardOfSlot, slotOf, slotsOfShard, tagOfSlot } from '../../../src/base/api/slot.ts'
import { fromUtf8 } from '../../../src/base/lib/bytes.ts'
import type { Node } from '../../../src/cluster/node/node.ts'
import { execute, plainCall } from '../../../src/cluster/node/ports.ts'
import type { ReplicaState } from '../../../src/cluster/shard/ports.ts'
import type { RowStore } from '../../../src/core/keyspace/rows/row-store.ts'
import { linesOf } from '../../backup/one-shard.ts'
import { copyShard, withinTime } from '../backups.ts'
import type { Client } from '../client.ts'
import type { SimCluster } from '../sim-cluster.ts'
import { accounts, type Bank } from './bank.ts'
import { type Calls, oneOf } from './calls.ts'

/** The most backups per run. They cost more than other calls. */
const backupsMax = 6
const callMsMax = 2_000
const stallMs = 400

export class BankBackups {
  private readonly calls: Calls
  private readonly bank: Bank
  private started = 0

  constructor(calls: Calls, bank: Bank) {
    this.calls = calls
    this.bank = bank
  }

  async act(client: Client): Promise<void> {
    if (++this.started <= backupsMax) await this.backUp(client, client.random.next() < 0.7)
  }

  /** Under load, some transaction always makes a backup without a barrier start over. Here each meets only one. */
  async finish(client: Client): Promise<void> {
    const shardOf = (key: string) =>
      shardOfSlot(slotOf(fromUtf8(key)), this.calls.cluster.settings.shardCount)
    const inCopyOrder = accounts.toSorted((a, b) => shardOf(a) - shardOf(b))
    const [first, last] = [inCopyOrder[0]!, inCopyOrder.at(-1)!]
    const transfer = () => this.bank.transfer(client, first, last)
    await this.backUp(client, false, async shard => {
      if (shard !== shardOf(first)) return
      await transfer()
      // No piece is prepared afterward, so only the revisions show the transfer.
      await this.calls.pause(stallMs)
    })
    this.calls.coordinators.stallNextFinish(stallMs)
    const stalled = transfer()
    await this.calls.pause(stallMs / 4)
    await Promise.all([this.backUp(client, false), stalled])
  }

  private async backUp(
    { random }: Client,
    hasBarrier: boolean,
    afterCopy?: (shard: number) => Promise<void>,
  ): Promise<void> {
    const { cluster } = this.calls
    const { node, clock } = oneOf(random, cluster.machines)
    if (node === null || clock.isPaused) return
    // A backup may fail while nodes do.
    const copies = await withinTime(cluster, copyAll(cluster, node, hasBarrier, afterCopy)).catch(() => null)
    if (copies === null) return
    cluster.coverage.see(hasBarrier ? 'barrierCopied' : 'shardsCopied')
    this.bank.checkTotal(`a backup ${hasBarrier ? 'with' : 'without'} a barrier`, valuesIn(copies, accounts))
  }
}

/** Returns null if `backup` would start over. */
export async function copyAll(
  cluster: SimCluster,
  node: Node,
  hasBarrier: boolean,
  afterCopy = async (_shard: number) => {},
): Promise<ReplicaState[] | null> {
  const { shardCount } = cluster.settings
  const shards = Array.from({ length: shardCount }, (_, shard) => shard)
  const revisionOf = async (shard: number) => {
    const key = fromUtf8(`{${tagOfSlot(slotsOfShard(shard, shardCount).from)}}`)
    return (await execute(node, plainCall('GET', [key], callMsMax))).revision
  }
  const barrier = hasBarrier ? await node.copies.takeBarrier() : null
  if (barrier !== null && barrier.shards.length !== shardCount) return null
  const startRevisions = hasBarrier ? null : await Promise.all(shards.map(revisionOf))
  const copies: ReplicaState[] = []
  for (const shard of shards) {
    const rows = await copyShard(cluster, node, shard, barrier?.shards[shard] ?? null, shardCount)
    if (maySplitTransaction(rows, startRevisions?.[shard] ?? null)) {
      cluster.coverage.see('backupStartedOver')
      return null
    }
    copies.push(rows)
    await afterCopy(shard)
  }
  return copies
}

/** The values that the backup has for these strings. */
export function valuesIn(copies: readonly RowStore[], keys: readonly string[]): (string | null)[] {
  const lines = copies.flatMap(linesOf).map(line => JSON.parse(line) as { key?: unknown; value: string })
  return keys.map(key => lines.find(line => line.key === key)?.value ?? null)
}
