/**
 * How entries of feature level 7 keep a late copy of a request from undoing a later change. From level 8, requests carry a
 * session instead (node/control/meta-requests.ts).
 *
 * A guarded request carries the epoch that its sender has seen, and is ignored if its subject has changed since. Only a sender
 * that is still waiting repeats it with a newer epoch. A receipt keeps that repetition from acting twice.
 */

import { featureLevels } from '../../base/feature-levels.ts'
import { fromUtf8, toUtf8 } from '../../base/lib/bytes.ts'
import { crc32 } from '../../base/lib/crc.ts'
import type { Command, Reply } from '../commands/command.ts'
import type { Keyspace } from '../keyspace/keyspace.ts'
import type { ClusterRow } from './metadata.ts'
import { clusterKey, define, id, json, load, loadCluster, optional, type Shape, store } from './rows.ts'

/** A subject's epoch must outlive the subject, so all share this many rows. A collision only costs a repetition. */
const rowsMax = 1_024
/** The limit per row. A repetition without a receipt runs again, so every guarded command must also be idempotent. */
const receiptsLengthMax = 4_096

type Row = readonly [changedEpoch: number, ...receipts: [requestId: number, response: string][]]

/** Like `define`. `subject` names what the request changes. A request without an epoch is never ignored. */
export function defineGuarded<Request>(
  name: string,
  subject: (request: Request) => string,
  shape: Shape<Request>,
  run: (keyspace: Keyspace, request: Request) => Reply,
): Command {
  type Guarded = Request & { readonly seenEpoch?: number; readonly requestId?: number }
  const guardedShape = { ...shape, seenEpoch: optional(id), requestId: optional(id) } as Shape<Guarded>
  return define<Guarded>(name, guardedShape, (keyspace, given) => {
    // A new leader can propose an entry of a lower level than the cluster's.
    const { epoch = 0, level = 1 } = load<ClusterRow>(keyspace, clusterKey) ?? {}
    if (Math.max(level, keyspace.level) < featureLevels.guardedRequests) return run(keyspace, given)
    const { seenEpoch = epoch, requestId, ...request } = given
    const key = fromUtf8(`changed:${crc32(fromUtf8(subject(given))) % rowsMax}`)
    const [changedEpoch, ...receipts] = load<Row>(keyspace, key) ?? [0]
    const receipt = receipts.find(([each]) => each === requestId)
    if (receipt !== undefined) return { kind: 'value', value: fromUtf8(receipt[1]) }
    // An epoch that is ahead was lost in a forced recovery, and would let a late copy pass the next changes.
    if (seenEpoch < changedEpoch || seenEpoch > epoch) return json({ missedEpoch: epoch })
    const reply = run(keyspace, request as Request)
    if (loadCluster(keyspace).epoch === epoch) return reply
    if (requestId !== undefined && reply.kind === 'value') receipts.push([requestId, toUtf8(reply.value)])
    while (JSON.stringify(receipts).length > receiptsLengthMax) receipts.shift()
    store(keyspace, key, [epoch + 1, ...receipts] satisfies Row)
    return reply
  })
}
