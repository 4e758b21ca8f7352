import { featureLevels } from '../../../base/feature-levels.ts'
import { largeGroupLimits, limits } from '../../keyspace/limits.ts'
import { producerKeys, transactionalLimits } from '../../keyspace/producers/rows.ts'
import type { RowStore } from '../../keyspace/rows/row-store.ts'
import { readCount, systemRows, writeCount } from '../../keyspace/rows/rows.ts'
import { scaleOf } from '../../keyspace/scale.ts'
import { producerCountRow, producerLimits } from '../../keyspace/streams/producers.ts'
import { write } from '../command.ts'
import { scriptsUsage } from '../scripts/store.ts'
import { done } from '../shared/replies.ts'
import { amountOf } from '../shared/stream-arguments.ts'

export const shardScale = write({
  name: 'SHARD.SCALE',
  summary: "Raises the factor of the shard's limits",
  usage: 'factor',
  keys: 'none',
  since: featureLevels.doubling,
  isInternal: true,
  run({ rows }, [text]) {
    writeCount(rows, systemRows.scale, Math.max(scaleOf(rows), amountOf(text!, 'factor')))
    return done
  },
})

/** How full the fullest table is, as a share of its unscaled limit. */
export function unscaledUsage(rows: RowStore): number {
  return Math.max(
    readCount(rows, systemRows.sessions) / limits.sessionsPerOriginMax,
    readCount(rows, systemRows.receipts) / limits.receiptsMax,
    readCount(rows, systemRows.groups) / largeGroupLimits.groupsMax,
    readCount(rows, producerKeys.count) / transactionalLimits.idsMax,
    readCount(rows, producerCountRow) / producerLimits.rowsMax,
    scriptsUsage(rows),
  )
}
