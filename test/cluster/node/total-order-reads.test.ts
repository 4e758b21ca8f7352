import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { fromUtf8 } from '../../../src/base/lib/bytes.ts'
import { type CallReceiver, type OrderHost, plainCall } from '../../../src/cluster/node/ports.ts'
import { type Member, shapeOf } from '../../../src/cluster/node/total-order/member.ts'
import { startReads } from '../../../src/cluster/node/total-order/reads.ts'
import { commands } from '../../../src/core/commands/table.ts'
import { fixedSharding } from '../../support/fixed-sharding.ts'

interface Read {
  /** The revision that it observes. Every replica was at 10 at the start, and is at 20 afterward. */
  readonly revision?: number
  readonly isChanged?: boolean
  readonly bytes?: number
  readonly fails?: boolean
}

/** Serves the reads in reverse order. Returns how many results are kept, or null if the reads do not start. */
function kept(reads: readonly Read[], hasReplicas = true): number | null {
  const receivers: CallReceiver[] = []
  const replica = {
    revision: 10,
    logClockMs: 0,
    hasChanged: (key: string) => reads[Number(key)]!.isChanged === true,
  }
  const host = {
    commands,
    sharding: fixedSharding(8),
    submit: (_, receiver) => void receivers.push(receiver),
    replicaOf: () => (hasReplicas ? replica : null),
  } satisfies Partial<OrderHost> as unknown as OrderHost
  const members = reads.map((_, i): Member => {
    const call = plainCall('GET', [fromUtf8(String(i))], 1_000)
    return {
      kind: 'call',
      call,
      receiver: { receive() {} },
      shape: null,
      parsed: null,
      sharding: null,
      mustRunAlone: false,
      isRepeated: false,
    }
  })
  for (const member of members) shapeOf(member, host)
  let count: number | null = null
  startReads(host, members, outcomes => {
    count = outcomes.length
  })
  replica.revision = 20
  for (const [i, receiver] of [...receivers.entries()].reverse()) {
    const { revision = 10, bytes = 1, fails = false } = reads[i]!
    const reply = { kind: 'value', value: new Uint8Array(bytes) } as const
    receiver.receive(fails ? new Error('no leader') : { reply, revision, lagMs: 0 })
  }
  return count
}

describe('overlapping reads of several shards', () => {
  it('all count if their keys are unchanged', () => {
    assert.equal(kept([{}, { revision: 15 }, {}]), 3)
  })

  it('count up to the first whose key has changed, or may have', () => {
    assert.equal(kept([{}, { revision: 15, isChanged: true }, {}]), 2)
    assert.equal(kept([{ revision: 25 }, {}, {}]), 1)
    assert.equal(kept([{}, { fails: true }, {}]), 2)
  })

  it('hold no large replies behind the first', () => {
    assert.equal(kept([{ bytes: 2_000_000 }, {}, { bytes: 2_000_000 }]), 2)
  })

  it('do not start without a replica to compare with', () => {
    assert.equal(kept([{}, {}], false), null)
  })
})
