/** BullMQ on three nodes and on Redis: jobs per second, and jobs lost in failovers. */

import { spaceNeeded } from './disk-space.ts'
import { failoverParts, measureFailovers } from './queue-failover.ts'
import { measureRates, rateParts } from './queue-rate.ts'
import type { Suite } from './suite.ts'

export const queueParts: readonly string[] = [...rateParts, ...failoverParts]

export const queues: Suite = {
  name: 'queues',
  summary: 'BullMQ compared with Redis: jobs per second, and jobs lost in failovers',
  spaceNeeded: () => spaceNeeded(5),
  async run(context) {
    const isChosen = (part: string) => context.options.queueParts.includes(part)
    const results = [
      ...(rateParts.some(isChosen) ? [await measureRates(context)] : []),
      ...(failoverParts.some(isChosen) ? [await measureFailovers(context)] : []),
    ]
    return {
      tables: results.flatMap(({ tables }) => tables),
      charts: [],
      notes: results.flatMap(({ notes }) => notes),
      missing: results.flatMap(({ missing = [] }) => missing),
      data: results.map(({ data }) => data),
    }
  },
}
