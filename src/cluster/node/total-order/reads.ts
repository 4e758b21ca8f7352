/**
 * Runs reads of one connection in several shards at the same time, each like a single call, and finds out which results keep their order.
 *
 * If the keys of a read have not changed since before the start, the read would have had the same result then, so all such reads take
 * effect at the start. The first read with a changed key takes effect later, which is still in order. The reads behind it may have been
 * served before it, and must run again.
 */
import { toLatin1 } from '../../../base/lib/bytes.ts'
import { bytesOfReply } from '../../../core/commands/machine/operations.ts'
import type { CallResult, OrderHost } from '../ports.ts'
import type { Member } from './member.ts'

/** The replies wait for each other outside of their connection's budget. Those beyond this size are dropped. */
const heldBytesMax = 1024 * 1024

/** A state of a shard that was committed before the start. */
interface Start {
  readonly revision: number
  readonly logClockMs: number
}

/**
 * `done` gets the outcomes of the first members, at least one, and whether the next was dropped only for the size of its reply. Returns
 * false, and starts nothing, unless this node has a replica of each shard to compare with. Each member must have `readKeys`.
 */
export function startReads(
  host: OrderHost,
  members: readonly Member[],
  done: (outcomes: readonly (CallResult | Error)[], isFull: boolean) => void,
): boolean {
  const starts: Start[] = []
  for (const { shape } of members) {
    const replica = host.replicaOf(shape!.onlyShard!)
    if (replica === null) return false
    starts.push({ revision: replica.revision, logClockMs: replica.logClockMs })
  }
  const outcomes = new Array<CallResult | Error>(members.length)
  let [left, validCount, heldBytes, isFull] = [members.length, members.length, 0, false]
  for (const [i, member] of members.entries()) {
    const receive = (outcome: CallResult | Error) => {
      if (i > 0 && i < validCount && !(outcome instanceof Error)) {
        const bytes = bytesOfReply(outcome.reply)
        if (heldBytes + bytes > heldBytesMax) [validCount, isFull] = [i, true]
        else heldBytes += bytes
      }
      if (i < validCount) outcomes[i] = outcome
      if (i + 1 < validCount && !isUnchanged(host, member, starts[i]!, outcome))
        [validCount, isFull] = [i + 1, false]
      if (--left === 0) done(outcomes.slice(0, validCount), isFull)
    }
    try {
      host.submit(member.call, { receive })
    } catch (error) {
      receive(error as Error)
    }
  }
  return true
}

function isUnchanged(
  host: OrderHost,
  { shape, sharding }: Member,
  start: Start,
  outcome: CallResult | Error,
): boolean {
  // An error does not say which revision it has seen.
  if (outcome instanceof Error || sharding !== host.sharding()) return false
  if (outcome.revision === start.revision) return true
  const replica = host.replicaOf(shape!.onlyShard!)
  if (replica === null || replica.revision < outcome.revision) return false
  return !shape!.readKeys!.some(key => replica.hasChanged(toLatin1(key), start.revision, start.logClockMs))
}
