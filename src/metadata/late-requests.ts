/**
 * Requests to the meta shard have no session, so a copy can be applied after the request was acknowledged and undone. A guarded
 * request carries the epoch that its sender has seen, and is ignored if its subject has changed since. Only a sender that is
 * still waiting repeats it with a newer epoch (node/cluster/administration.ts).
 */
import type { Command, Reply } from '../commands/command.ts'
import { featureLevels } from '../feature-levels.ts'
import type { Keyspace } from '../keyspace/keyspace.ts'
import { fromUtf8 } from '../lib/bytes.ts'
import { crc32 } from '../lib/crc.ts'
import { define, id, json, load, loadCluster, optional, type Shape, store } from './rows.ts'

/** A subject's epoch must outlive the subject, so all share this many rows. A collision only costs a repetition. */
const rowsMax = 1_024

/** Like `define`. The field `subject` names what the request changes. */
export function defineGuarded<Request>(
  name: string,
  subject: keyof Request,
  shape: Shape<Request>,
  run: (keyspace: Keyspace, request: Request) => Reply,
): Command & { readonly isGuarded: true } {
  type Guarded = Request & { readonly seenEpoch?: number }
  const guardedShape = { ...shape, seenEpoch: optional(id) } as Shape<Guarded>
  const command = define<Guarded>(name, guardedShape, (keyspace, given) => {
    if (keyspace.level < featureLevels.guardedRequests) return run(keyspace, given)
    const { seenEpoch = Infinity, ...request } = given
    const key = fromUtf8(`changed:${crc32(fromUtf8(String(given[subject]))) % rowsMax}`)
    const { epoch } = loadCluster(keyspace)
    if (seenEpoch < (load<number>(keyspace, key) ?? 0)) return json({ missedEpoch: epoch })
    const reply = run(keyspace, request as Request)
    if (loadCluster(keyspace).epoch > epoch) store(keyspace, key, epoch + 1)
    return reply
  })
  return { ...command, isGuarded: true }
}
