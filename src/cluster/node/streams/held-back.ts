/** The partitions whose consumers wait for an open Kafka transaction, for the metrics. Only a scrape does this work. */

import { metaGroup } from '../../../core/metadata/metadata.ts'
import type { Replica } from '../../shard/replica/replica.ts'
import { peek } from '../routing/own-reads.ts'
import type { StreamNames } from './names.ts'
import type { HeldPartition } from './ports.ts'

/** Covers the replicas that lead their shards, and returns the longest wait first. */
export function heldPartitions(
  replicas: Iterable<Replica>,
  names: Pick<StreamNames, 'withId'>,
  nowMs: number,
): HeldPartition[] {
  return [...replicas]
    .filter(({ isLeader, group }) => isLeader && group !== metaGroup)
    .flatMap(replica => peek(replica, ({ partitions }) => partitions.transactions.oldestOfEach()) ?? [])
    .flatMap(({ stream: id, partition, startedMs }) => {
      const stream = names.withId(id)?.name
      return stream === undefined ? [] : [{ stream, partition, ageMs: Math.max(0, nowMs - startedMs) }]
    })
    .sort((a, b) => b.ageMs - a.ageMs)
}
