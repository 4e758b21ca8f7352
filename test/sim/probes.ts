/**
 * Reads from every replica of a group just after one of them has changed its role or configuration. Clients rarely read
 * within those few milliseconds, which is when a wrong quorum or commit index shows. result-checks.ts checks the results.
 */

import { fromUtf8 } from '../../src/base/lib/bytes.ts'
import type { Random } from '../../src/base/lib/prng.ts'
import { commands } from '../../src/core/commands/table.ts'
import { metaGroup } from '../../src/core/metadata/metadata.ts'
import type { SimCluster } from './sim-cluster.ts'

const delayMsMax = 1
const timeoutMs = 1_000

export function probeReads({ machines }: SimCluster, group: number, random: Random): void {
  if (group === metaGroup) return
  for (const machine of machines)
    machine.clock.soon(random.next() * delayMsMax, () => {
      const host = machine.node?.host
      const replica = host?.group(group)
      if (host === undefined || replica === undefined) return
      replica.enqueueRead({
        command: commands.get('GET')!,
        args: [fromUtf8('probe')],
        mayFollow: true,
        deadline: machine.clock.now() + timeoutMs,
        settle: () => {},
      })
      host.touch(replica)
    })
}
