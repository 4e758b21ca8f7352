import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { RoundhouseError } from '../../../../src/base/errors.ts'
import { fromUtf8 } from '../../../../src/base/lib/bytes.ts'
import { encodeConfiguration, noConfState } from '../../../../src/cluster/shard/replica/configuration.ts'
import { encodeEnvelope } from '../../../../src/core/commands/machine/envelope.ts'
import { draft, type Entry, type Message, type MessageKind } from '../../../../src/core/raft/types.ts'
import { SingleHost } from '../single-host.ts'

const heartbeatMs = 250

/** Returns replica 7, which follows replica 8. Group 3 is a user group. */
async function follower(group = 3, raft: Partial<SingleHost['raft']> = {}) {
  const host = new SingleHost()
  host.raft = { ...host.raft, ...raft }
  host.freeSpace = {
    freeBytes: () => Number.POSITIVE_INFINITY,
    isFull: () => false,
    isExhausted: () => false,
    isAbsent: () => false,
    freeBytesOf: () => 0,
    isNearlyFull: () => false,
    isOfUsers: each => each === 3,
  }
  host.open()
  const configuration = encodeConfiguration({
    group,
    index: 1,
    operation: 0,
    members: [7, 8, 9].map(replica => ({ replica, node: replica === 7 ? 'n1' : `n${replica}` })),
    confState: { ...noConfState, voters: [7, 8, 9] },
  })
  const reset = { index: 1, term: 1 }
  await host.write({ replica: 7, hardState: { term: 1, vote: 0, commit: 1 }, configuration, reset })
  host.kill()
  // There are no ticks except those of `heartbeat`.
  const incarnation = host.open()
  incarnation.host.recovery.recover(incarnation.recovered)
  const send = (kind: MessageKind, message: Partial<Message>) => {
    host.host.receive('n8', [{ group, message: { ...draft(kind, 7, 8, 1), ...message } }])
    return host.run(10)
  }
  let last = 1
  /** Appends a SET of `k` for each value. */
  const append = (...values: readonly string[]) => {
    const index = last
    const entries = values.map((value): Entry => {
      const operations = [{ command: 'SET', args: ['k', value].map(fromUtf8) }]
      const data = encodeEnvelope({ timestampMs: 1, session: null, operations })
      return { term: 1, index: ++last, kind: 'normal', data }
    })
    return send('MsgApp', { index, logTerm: 1, entries })
  }
  const commit = async (...values: readonly string[]) => {
    await append(...values)
    await send('MsgCommit', { commit: last, leaderCommit: last })
  }
  const heartbeat = async () => {
    for (let ms = 0; ms < heartbeatMs; ms += 50) {
      host.host.tick()
      await host.run(50)
    }
  }
  return { host, append, commit, heartbeat, value: () => host.get(7, 'k') }
}

describe('a follower without readers', () => {
  it('applies its deferred entries within a heartbeat', async () => {
    const { commit, heartbeat, value } = await follower()
    await commit('a')
    await commit('b')
    assert.equal(value(), null)
    await heartbeat()
    assert.equal(value(), 'b')
  })

  it('defers neither many entries nor a large one', async () => {
    const { commit, value } = await follower()
    await commit(...Array.from({ length: 64 }, (_, i) => `${i}`))
    assert.equal(value(), '63')
    await commit('x'.repeat(64 * 1024))
    assert.equal(value()?.length, 64 * 1024)
  })

  it('does not defer while Raft holds back further committed entries', async () => {
    const { commit, value } = await follower(3, { limits: { maxCommittedSizePerReady: 1 } })
    await commit('a', 'b', 'c')
    assert.equal(value(), 'c')
  })

  it('shows a reader exactly what is committed, and stays current for a few seconds', async () => {
    const { host, append, commit, value } = await follower()
    await commit('a')
    await append('b')
    assert.equal(host.host.readable(3)?.appliedIndex, 2)
    assert.equal(value(), 'a')
    await commit('c')
    assert.equal(value(), 'c')
    await host.run(5_000)
    await commit('d')
    assert.equal(value(), 'c')
  })

  it('exits the process if the disk fails while it catches up for a reader', async ({ mock }) => {
    const { host, commit } = await follower()
    await commit('a')
    const error = new RoundhouseError('STORAGE_FAILED', { what: 'state', why: 'EIO' })
    mock.method(host.host.replica(7)!.state, 'put', () => {
      throw error
    })
    assert.equal(host.host.readable(3), null)
    assert.deepEqual(host.incarnation.fatal, [error])
    await host.restart()
    assert.equal(host.host.replicas.quarantined.size, 0)
  })

  it('continues if a deferred entry is corrupt in the journal', async () => {
    const { host, commit, value } = await follower()
    await commit('a')
    host.host.entryLost(7, 2, 'a wrong checksum')
    assert.equal(value(), 'a')
  })

  it('applies at once in a system group', async () => {
    const { commit, value } = await follower(4)
    await commit('a')
    assert.equal(value(), 'a')
  })
})

describe('a commit index that arrives without entries', () => {
  it('is written with the next entries of its replica', async () => {
    const { host, append, commit } = await follower()
    await commit('a')
    await append('b')
    host.kill()
    assert.equal(host.open().recovered[0]!.hardState.commit, 2)
  })

  it('is written with the next write of any replica after a heartbeat', async () => {
    const { host, commit, heartbeat } = await follower()
    await commit('a')
    await heartbeat()
    await host.waitFor(host.host.replicas.found(5, 11))
    host.kill()
    assert.equal(host.open().recovered.find(({ replica }) => replica === 7)!.hardState.commit, 2)
  })
})
