/** Raises the limits of the shards that this node leads, in a cluster with few shards (core/keyspace/scale.ts). */
import { isError } from '../../base/errors.ts'
import { fromUtf8 } from '../../base/lib/bytes.ts'
import { shardScale, unscaledUsage } from '../../core/commands/server/scale.ts'
import { scaleFor, scaleOf } from '../../core/keyspace/scale.ts'
import { levelIn } from '../../core/metadata/feature-level.ts'
import { type ClusterMetadata, metaGroup } from '../../core/metadata/metadata.ts'
import type { Host } from '../shard/loop/host.ts'

export const scaleCheckMs = 500
/** Shards below this usage are not scaled, so an idle cluster gets no entry. No table can fill up from here between two checks. */
const usageMin = 1 / 64

export function scaleLimits(host: Pick<Host, 'all' | 'touch'>, metadata: ClusterMetadata | null): void {
  const level = levelIn(metadata)
  const factor = metadata === null ? 1 : scaleFor(metadata.settings.shardCount)
  if (factor === 1) return
  for (const replica of host.all()) {
    // Like a sweep, the entry would outdate a series in progress.
    if (!replica.isLeader || replica.group === metaGroup || replica.rules.upkeep !== 'go') continue
    try {
      if (scaleOf(replica.state) >= factor || unscaledUsage(replica.state) < usageMin) continue
    } catch (error) {
      // The replica reports unreadable rows itself when it next applies or sweeps.
      if (!isError(error)) throw error
      continue
    }
    const timestampMs = replica.stampMs()
    if (timestampMs === null) continue
    const operations = [{ command: shardScale.name, args: [fromUtf8(String(factor))] }]
    replica.writes.proposeOwn({ timestampMs, session: null, operations, level })
    host.touch(replica)
  }
}
