import { spaceNeeded } from './disk-space.ts'
import { type Memory, memoryOf } from './memory.ts'
import { pause } from './pause.ts'
import { eachOf, type Suite, withCluster } from './suite.ts'

// --- idle -----------------------------------------------------------------------------------------------------------

interface Idle {
  readonly shards: number
  /** CPU use of each node, in percent of a core. */
  readonly cpuPercent: readonly number[]
  readonly memory: Memory | null
}

/**
 * Settling time as a multiple of the measurement window. Leader transfers and JIT compilation continue after placement.
 */
const settleFactor = 6

export const idle: Suite = {
  name: 'idle',
  summary: 'Resource use of an idle cluster',
  spaceNeeded: () => spaceNeeded(3),
  async run(context) {
    const { idleMs, idleShards } = context.options
    const data: Idle[] = []
    const work = (shards: number) =>
      withCluster(context, { shardCount: shards }, async cluster => {
        context.print(`${shards} shards: ${(settleFactor * idleMs) / 1_000} s to settle`)
        await pause(settleFactor * idleMs, context.signal)
        context.print(`${shards} shards: measuring for ${idleMs / 1_000} s`)
        const cpu = () => cluster.nodes.map(({ process }) => process.cpuS() ?? Number.NaN)
        const [startedMs, before] = [performance.now(), cpu()]
        await pause(idleMs, context.signal)
        const seconds = (performance.now() - startedMs) / 1_000
        const cpuPercent = cpu().map((after, index) => ((after - before[index]!) * 100) / seconds)
        data.push({ shards, cpuPercent, memory: await memoryOf(cluster) })
      })
    const missing = await eachOf(context, idleShards, shards => `${shards} shards`, work)
    return {
      tables: [
        {
          caption: `3 idle nodes, measured for ${idleMs / 1_000} s, ${(settleFactor * idleMs) / 1_000} s after the cluster was ready`,
          head: ['shards', 'CPU of each node, % of a core', 'mean', 'private MiB', 'of files MiB'],
          rows: data.map(({ shards, cpuPercent, memory }) => [
            ...[shards, cpuPercent.map(each => each.toFixed(1)).join(' · ')],
            cpuPercent.reduce((sum, each) => sum + each, 0) / cpuPercent.length,
            ...(memory === null ? [null, null] : [memory.privateMib, memory.filesMib]),
          ]),
        },
      ],
      charts: [],
      notes: [],
      missing,
      data,
    }
  },
}

// --- move -----------------------------------------------------------------------------------------------------------
