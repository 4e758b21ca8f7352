/** What the patterns of application.ts cost on the main port, where a client does not know the shards. */
import { median } from '../../../../src/tools/bench/against/ratio.ts'
import { commonPatterns, repeat, withConnections } from './application.ts'
import { spaceNeeded } from './disk-space.ts'
import { type Suite, withCluster } from './suite.ts'

const connectionCount = 32

export const patterns: Suite = {
  name: 'patterns',
  summary: 'The calls of typical Redis applications, on the main port',
  spaceNeeded: () => spaceNeeded(3),
  run: context =>
    withCluster(context, {}, ({ nodes }) => {
      const { options, print, signal } = context
      const addresses = Array.from({ length: connectionCount }, (_, i) => nodes[i % nodes.length]!.address)
      const cpuUs = () => nodes.reduce((sum, { process }) => sum + 1e6 * process.cpuS()!, 0)
      return withConnections(addresses, 0, async connections => {
        const runs: { name: string; perSecond: number; cpuUs: number; aloneMs: number }[] = []
        // The patterns take turns, so that a slow period of the machine affects all. Round 0 is the warm-up.
        for (let round = 0; round <= options.rounds; round++)
          for (const [name, pattern] of Object.entries(commonPatterns)) {
            signal.throwIfAborted()
            const { medianMs: aloneMs } = await repeat(
              pattern,
              connections.slice(0, 1),
              options.durationMs / 4,
            )
            const beforeUs = cpuUs()
            const { count, perSecond } = await repeat(pattern, connections, options.durationMs)
            if (round > 0) runs.push({ name, perSecond, cpuUs: (cpuUs() - beforeUs) / count, aloneMs })
            print(`round ${round}, ${name}: ${Math.round(perSecond)} per second`)
          }
        const rows = Object.keys(commonPatterns).map(name => [
          name,
          ...(['perSecond', 'cpuUs', 'aloneMs'] as const).map(figure =>
            median(runs.filter(run => run.name === name).map(run => run[figure])),
          ),
        ])
        const caption = `${connectionCount} connections to database 0; medians of ${options.rounds} runs`
        const head = ['Pattern', 'Per second', 'CPU µs', 'Alone, ms']
        return { tables: [{ caption, head, rows }], charts: [], notes: [], data: runs }
      })
    }),
}
