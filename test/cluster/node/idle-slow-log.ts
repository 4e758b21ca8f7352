import { type Clock, systemClock } from '../../../src/base/lib/clock.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import { SlowLog } from '../../../src/cluster/node/slow-log/slow-log.ts'
import { Sampler } from '../../../src/cluster/node/top/sampler.ts'
import { Delays } from '../../../src/cluster/shard/loop/delays.ts'
import { fixedSharding } from '../../support/fixed-sharding.ts'

/** The slow log of a fake node, whose shards never report a wait. */
export function idleSlowLog(clock: Clock = systemClock): SlowLog {
  return new SlowLog({
    nodeId: 'n1',
    clock,
    delays: new Delays(clock),
    sampler: new Sampler({
      clock,
      random: new Prng(1),
      sharding: fixedSharding(1),
      streamName: () => undefined,
    }),
    hasQuorum: () => true,
    notePause: () => {},
  })
}
