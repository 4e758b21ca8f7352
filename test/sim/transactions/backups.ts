/** Copies all shards as `backup` does, with and without a barrier. Copies that it would accept must have the right total. */
import { slotsOfShard, tagOfSlot } from '../../../src/api/slot.ts'
import { maySplitTransaction } from '../../../src/backup/dump/transactions.ts'
import type { RowStore } from '../../../src/keyspace/rows/row-store.ts'
import { fromUtf8 } from '../../../src/lib/bytes.ts'
import type { Node } from '../../../src/node/node.ts'
import { plainCall } from '../../../src/node/ports.ts'
import { linesOf } from '../../backup/one-shard.ts'
import { copyShard, withinTime } from '../backups.ts'
import type { Client } from '../client.ts'
import type { SimCluster } from '../sim-cluster.ts'
import { accounts, type Bank } from './bank.ts'
import { oneOf } from './calls.ts'

/** The most backups per run. They cost more than other calls. */
const backupsMax = 6
const callMsMax = 2_000

export class BankBackups {
  private readonly cluster: SimCluster
  private readonly bank: Bank
  private started = 0

  constructor(cluster: SimCluster, bank: Bank) {
    this.cluster = cluster
    this.bank = bank
  }

  async act({ random }: Client): Promise<void> {
    const { node, clock } = oneOf(random, this.cluster.machines)
    if (node === null || clock.isPaused || ++this.started > backupsMax) return
    const hasBarrier = random.next() < 0.5
    // A backup may fail while nodes do.
    const copies = await withinTime(this.cluster, copyAll(this.cluster, node, hasBarrier)).catch(() => null)
    if (copies === null) return
    this.cluster.sightings.see(hasBarrier ? 'barrierCopied' : 'shardsCopied')
    this.bank.checkTotal(`a backup ${hasBarrier ? 'with' : 'without'} a barrier`, valuesIn(copies, accounts))
  }
}

/** Returns null if `backup` would start over. */
export async function copyAll(
  cluster: SimCluster,
  node: Node,
  hasBarrier: boolean,
): Promise<RowStore[] | null> {
  const { shardCount } = cluster.settings
  const shards = Array.from({ length: shardCount }, (_, shard) => shard)
  const revisionOf = async (shard: number) => {
    const key = fromUtf8(`{${tagOfSlot(slotsOfShard(shard, shardCount).from)}}`)
    return (await node.execute(plainCall('GET', [key], callMsMax))).revision
  }
  const cut = hasBarrier ? await node.copies.cut() : null
  const startRevisions = hasBarrier ? null : await Promise.all(shards.map(revisionOf))
  const copies: RowStore[] = []
  for (const shard of shards) {
    const rows = await copyShard(cluster, node, shard, cut?.shards[shard] ?? null)
    if (maySplitTransaction(rows, startRevisions?.[shard] ?? null)) {
      cluster.sightings.see('backupStartedOver')
      return null
    }
    copies.push(rows)
  }
  return copies
}

/** The values that the backup has for these strings. */
export function valuesIn(copies: readonly RowStore[], keys: readonly string[]): (string | null)[] {
  const lines = copies.flatMap(linesOf).map(line => JSON.parse(line) as { key?: unknown; value: string })
  return keys.map(key => lines.find(line => line.key === key)?.value ?? null)
}
