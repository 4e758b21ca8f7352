/** Waits for the checkpoints that follow heavy writing, so that they do not distort the next measurement. */
import type { OwnCluster } from '../../../../src/tools/bench/own-cluster.ts'
import { pause } from './pause.ts'
import type { Context } from './suite.ts'

const sampleMs = 500
/** In percent of a core. An idle node with 64 shards uses about 5. */
const busyPercent = 20
const quietSamples = 4
const samplesMax = 120

export async function calm({ print, signal }: Context, cluster: OwnCluster): Promise<void> {
  print('until the nodes are calm')
  const cpu = () => cluster.nodes.map(({ process }) => process.cpuS() ?? 0)
  let before = cpu()
  for (let sample = 0, quiet = 0; sample < samplesMax && quiet < quietSamples; sample++) {
    await pause(sampleMs, signal)
    const now = cpu()
    const max = Math.max(...now.map((each, index) => each - before[index]!))
    quiet = (max * 100_000) / sampleMs < busyPercent ? quiet + 1 : 0
    before = now
  }
}
