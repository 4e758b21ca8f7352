import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { encodeConfiguration, noConfState } from '../../../../src/cluster/shard/replica/configuration.ts'
import type { Command } from '../../../../src/core/commands/command.ts'
import { commands } from '../../../../src/core/commands/table.ts'
import { encodePosition } from '../../../../src/core/raft/position.ts'
import { draft, type Entry, type Message } from '../../../../src/core/raft/types.ts'
import { firstSegment, SingleHost } from '../single-host.ts'

const data = new Uint8Array(300)
const entries = (term: number, from: number, to: number): Entry[] =>
  Array.from({ length: to - from }, (_, i) => ({ term, index: from + i, kind: 'normal', data }))
/** Replica 7 of group 3, alone or with others. */
const configuration = (...others: readonly number[]) =>
  encodeConfiguration({
    group: 3,
    index: 1,
    operation: 0,
    members: [7, ...others].map(replica => ({ replica, node: replica === 7 ? 'n1' : `n${replica}` })),
    confState: { ...noConfState, voters: [7, ...others] },
  })
const hardState = (term: number, commit: number, vote = 7) => ({ term, vote, commit })
const born = { index: 1, term: 1 }

/** Replica 7 with the entries 2 to 10 of term 1, all committed but the last five. */
async function lived(): Promise<SingleHost> {
  const host = new SingleHost()
  host.open()
  await host.write({
    replica: 7,
    hardState: hardState(1, 5),
    entries: entries(1, 2, 11),
    configuration: configuration(),
    reset: born,
  })
  return host
}

const quarantineReason = (host: SingleHost) => host.host.replicas.quarantined.get(7)?.reason ?? null

/** Runs `write` and returns the position of its frame in the first segment. */
async function frameOf(host: SingleHost, write: () => Promise<void>): Promise<number> {
  const before = host.journalBytes()
  await write()
  const after = host.journalBytes()
  const at = after.findIndex((byte, i) => byte !== before[i])
  assert.ok(at >= 0, 'nothing was written')
  return at
}

describe('a restarted replica', () => {
  it('has all acknowledged writes, and leads as the only voter', async () => {
    const host = new SingleHost()
    host.start()
    await host.found(3, 7)
    assert.equal((await host.put(7, 'k', 'v')).ok, true)
    await host.restart()
    assert.equal(quarantineReason(host), null)
    await host.led(7)
    assert.ok(await host.run(1_000, () => host.get(7, 'k') === 'v'))
  })

  it('has all acknowledged writes if a checkpoint covers some of them', async () => {
    const host = new SingleHost()
    host.start()
    await host.found(3, 7)
    await host.put(7, 'a', '1')
    await host.run(60_000, () => host.host.checkpointer.count > 0)
    await host.put(7, 'b', '2')
    await host.restart()
    const { checkpointed } = host.incarnation.state.open(7)
    assert.ok(checkpointed !== null && checkpointed.index < host.incarnation.journal.lastIndex(7))
    await host.led(7)
    await host.run(1_000)
    assert.deepEqual([host.get(7, 'a'), host.get(7, 'b')], ['1', '2'])
  })

  it('does not exist if its creation never reached the disk', async () => {
    const host = new SingleHost()
    host.start()
    void host.host.replicas.found(3, 7)
    await host.restart()
    assert.equal(host.host.replicas.has(7), false)
  })

  it('is quarantined if its commit index is past its last entry, because it has lost acknowledged entries', async () => {
    const host = await lived()
    await host.write({ replica: 7, hardState: hardState(1, 20) })
    await host.restart()
    assert.equal(quarantineReason(host), 'commit 20 is past its last entry 10')
    assert.equal(host.host.replica(7), undefined)
  })

  it('is not quarantined if a checkpoint covers the missing entries', async () => {
    const host = await lived()
    await host.write({ replica: 7, hardState: hardState(1, 20) })
    const meta = { index: 20, term: 1, configuration: configuration() }
    await host.waitFor(host.incarnation.state.open(7).checkpoint(meta))
    await host.restart()
    // It leads at once, with an entry after those that the checkpoint covers.
    await host.led(7)
    assert.deepEqual([quarantineReason(host), host.host.replica(7)?.appliedIndex], [null, 21])
  })

  it('is quarantined if its log starts after the end of its checkpoint', async () => {
    const host = await lived()
    await host.write({ replica: 7, hardState: hardState(2, 30), reset: { index: 30, term: 2 } })
    const meta = { index: 12, term: 1, configuration: configuration() }
    await host.waitFor(host.incarnation.state.open(7).checkpoint(meta))
    await host.restart()
    assert.equal(quarantineReason(host), 'its log starts after 30, but its checkpoint ends at 12')
  })

  it('is quarantined when its configuration is lost', async () => {
    const host = new SingleHost()
    host.open()
    await host.write({ replica: 7, hardState: hardState(1, 0), entries: entries(1, 1, 3) })
    await host.restart()
    assert.equal(quarantineReason(host), 'its configuration is lost')
  })

  it('is quarantined if its configuration is unreadable', async () => {
    const host = await lived()
    await host.write({ replica: 7, configuration: Uint8Array.of(1, 2, 3) })
    await host.restart()
    assert.match(quarantineReason(host) ?? '', /^corrupt data in configuration/)
  })

  it('is quarantined if a committed entry differs from the one in its checkpoint', async () => {
    const host = await lived()
    const meta = { index: 4, term: 9, configuration: configuration() }
    await host.waitFor(host.incarnation.state.open(7).checkpoint(meta))
    await host.restart()
    assert.equal(quarantineReason(host), 'its log and its checkpoint disagree at entry 4')
  })
})

describe('a replica whose process died between the two steps of a snapshot', () => {
  /** The state flip is durable, but the journal reset is not, so the log still extends to 10. */
  async function flipped(index: number, term: number): Promise<SingleHost> {
    const host = await lived()
    const meta = { index, term, configuration: configuration(8) }
    await host.waitFor(host.incarnation.state.open(7).checkpoint(meta))
    await host.restart()
    return host
  }

  it('continues after the snapshot if its log is shorter', async () => {
    const host = await flipped(30, 3)
    assert.equal(quarantineReason(host), null)
    const replica = host.host.replica(7)!
    assert.deepEqual([replica.appliedIndex, replica.appliedTerm], [30, 3])
    assert.deepEqual(replica.configuration.confState.voters, [7, 8])
    const { journal } = host.incarnation
    assert.deepEqual([journal.firstIndex(7), journal.lastIndex(7), journal.term(7, 30)], [31, 30, 3])
  })

  it('continues after the snapshot if its log has a different, uncommitted entry at that index', async () => {
    const host = await flipped(8, 3)
    assert.equal(quarantineReason(host), null)
    assert.deepEqual([host.incarnation.journal.firstIndex(7), host.incarnation.journal.lastIndex(7)], [9, 8])
  })

  it('finds the reset done at the next start', async () => {
    const host = await flipped(30, 3)
    await host.restart()
    assert.deepEqual([quarantineReason(host), host.host.replica(7)?.appliedIndex], [null, 30])
  })

  it('keeps its vote', async () => {
    const host = await flipped(30, 1)
    const { hardState: retained } = host.open().recovered.find(({ replica }) => replica === 7)!
    assert.deepEqual(retained, { term: 1, vote: 7, commit: 30 })
  })
})

describe('a replica with a corrupt log', () => {
  /** Corrupts the frame with replica 7's vote and entries 2 to 10. Frames of replica 8 come before and after it. */
  async function corrupted(): Promise<SingleHost> {
    const host = new SingleHost()
    host.open()
    const record = { configuration: configuration(9), reset: born }
    await host.write({ replica: 8, hardState: hardState(1, 1, 8), ...record })
    await host.write({ replica: 7, hardState: hardState(1, 1), ...record })
    const at = await frameOf(host, () =>
      host.write({ replica: 7, hardState: hardState(5, 5, 9), entries: entries(1, 2, 11) }),
    )
    await host.write({ replica: 8, hardState: hardState(1, 1, 8), entries: entries(1, 2, 4) })
    host.kill()
    host.disk.flipBit(firstSegment, at + 40)
    return host
  }

  it('is quarantined, while the other replicas of its node are not', async () => {
    const host = await corrupted()
    host.start()
    await host.run(100)
    assert.match(quarantineReason(host) ?? '', /its log is damaged from entry 2 on$/)
    assert.notEqual(host.host.replica(8), undefined)
  })

  /** The same, but the record that identifies replica 7 is also corrupt. Its checkpoint has that information. */
  async function nameless(): Promise<SingleHost> {
    const host = new SingleHost()
    host.open()
    await host.write({
      replica: 8,
      hardState: hardState(1, 1, 8),
      configuration: configuration(9),
      reset: born,
    })
    const record = { configuration: configuration(), reset: born, entries: entries(1, 2, 11) }
    const at = await frameOf(host, () => host.write({ replica: 7, hardState: hardState(5, 5, 9), ...record }))
    await host.write({ replica: 8, hardState: hardState(1, 1, 8), entries: entries(1, 2, 4) })
    await host.write({ replica: 7, hardState: hardState(5, 6, 9), entries: entries(5, 11, 12) })
    const meta = { index: 5, term: 1, configuration: configuration() }
    await host.waitFor(host.incarnation.state.open(7).checkpoint(meta))
    host.kill()
    host.disk.flipBit(firstSegment, at + 40)
    return host
  }

  it('is identified by its checkpoint if its identity record is also corrupt', async () => {
    const host = await nameless()
    host.start()
    await host.run(100)
    assert.equal(host.host.replicas.quarantined.get(7)?.group, 3)
    await staysOut(host)
  })

  it('stays quarantined after the journal has recycled the damaged segments', async () => {
    const host = await corrupted()
    host.start()
    await host.run(100)
    await staysOut(host)
    const found = host.incarnation.recovered.find(({ replica }) => replica === 7)
    assert.equal(found?.damaged, null, 'the journal itself still knows')
  })

  async function staysOut(host: SingleHost): Promise<void> {
    const reason = quarantineReason(host)
    assert.notEqual(reason, null)
    for (let i = 0, from = 4; i < 4; i++, from += 150) {
      await host.write({ replica: 8, entries: entries(1, from, from + 150) })
      host.incarnation.journal.compact(8, from + 100, 1)
    }
    await host.run(1_000)
    for (const _ of [1, 2, 3]) {
      await host.restart()
      assert.equal(quarantineReason(host), reason)
    }
  }

  it('sends no vote, heartbeat response or acknowledgment', async () => {
    const singleHost = await corrupted()
    const { host, sent } = singleHost.start()
    for (const kind of ['MsgVote', 'MsgPreVote', 'MsgHeartbeat', 'MsgApp'] as const)
      host.receive('n9', [{ group: 3, message: { ...draft(kind, 9, 9, 7), index: 50, logTerm: 8 } }])
    await singleHost.run(5_000)
    assert.deepEqual(
      sent.flatMap(({ frame }) => frame).filter(({ message }) => message.from === 7),
      [],
    )
  })

  it('is not recreated under the same ID', async () => {
    const singleHost = await corrupted()
    const { host } = singleHost.start()
    await singleHost.waitFor(host.replicas.create(3, 7))
    assert.equal(host.replica(7), undefined)
    assert.equal(host.replicas.has(7), true)
  })

  it('is gone permanently once it is destroyed', async () => {
    const singleHost = await corrupted()
    const { host } = singleHost.start()
    await singleHost.run(100)
    await singleHost.waitFor(host.destroy(7))
    assert.equal(host.replicas.has(7), false)
    await singleHost.restart()
    assert.equal(singleHost.host.replicas.has(7), false)
  })

  /** Writes entries 2 to 12 and a checkpoint up to `index`, and corrupts entry 10 or its whole record (2 to 10). */
  async function corruptAt10(index: number, { commit = 12, isRecord = false } = {}): Promise<SingleHost> {
    const host = new SingleHost()
    host.open()
    const record = { replica: 7, configuration: configuration(9), reset: born }
    await host.write({ ...record, hardState: hardState(1, 1) })
    const at = await frameOf(host, () => host.write({ replica: 7, entries: entries(1, 2, 11) }))
    await host.write({ replica: 7, hardState: hardState(1, commit), entries: entries(1, 11, 13) })
    const meta = { index, term: 1, configuration: configuration(9) }
    await host.waitFor(host.incarnation.state.open(7).checkpoint(meta))
    host.kill()
    // Damage to the last bytes leaves the frame's list of contents readable.
    host.disk.flipBit(firstSegment, at + (isRecord ? 160 : 2_800))
    host.start()
    await host.run(100)
    const found = host.incarnation.recovered.find(({ replica }) => replica === 7)
    assert.deepEqual(found?.damaged, { from: isRecord ? 2 : 10, to: 11 })
    return host
  }

  it('continues if a checkpoint covers the damage', async () => {
    for (const [index, isRecord] of [
      [10, false],
      [10, true],
      [11, false],
      [12, true],
    ] as const) {
      const host = await corruptAt10(index, { isRecord })
      assert.deepEqual([quarantineReason(host), host.host.replica(7)?.appliedIndex], [null, index])
      assert.equal(
        host.incarnation.journal.term(7, index),
        1,
        'followers are asked for the entry before the next one',
      )
    }
  })

  it('is quarantined if the entries after the damage cannot be matched to its checkpoint', async () => {
    const reason = 'entry 10 of its log, where its checkpoint ends, is damaged'
    assert.equal(quarantineReason(await corruptAt10(10, { commit: 9, isRecord: true })), reason)
  })

  it('is quarantined if its checkpoint ends one entry before the damage', async () => {
    assert.equal(quarantineReason(await corruptAt10(9)), 'entries 10 to 10 of its log are damaged')
  })
})

describe('a replica with an entry that it cannot apply', () => {
  const unknown: Command = { ...commands.get('SET')!, name: 'UNHEARD-OF' }

  async function met(): Promise<SingleHost> {
    const host = new SingleHost()
    const table = new Map([...commands, [unknown.name, unknown]])
    host.table = table
    host.start()
    await host.found(3, 7)
    await host.put(7, 'k', 'v')
    // The entry is proposed as if by a newer release. This release does not recognize it when it commits.
    host.disk.stall()
    const reported = host.propose(7, unknown.name, 'k', 'new')
    await host.run(10)
    table.delete(unknown.name)
    host.disk.unstall()
    await host.run(1_000)
    assert.deepEqual(
      reported.map(each => each.ok || [each.isDefinite, (each.error as { code?: string }).code]),
      [[false, 'OUTCOME_UNKNOWN']],
    )
    return host
  }

  it('goes silent, rejects callers and serves no data', async () => {
    const host = await met()
    const replica = host.host.replica(7)!
    assert.match(replica.halted ?? '', /^unsupported log entry/)
    assert.equal(replica.isLeader, false)
    const [rejected] = host.propose(7, 'SET', 'k', 'w')
    assert.ok(rejected !== undefined && !rejected.ok && rejected.isDefinite)
    assert.equal(host.get(7, 'k'), null)
  })

  it('continues after an upgrade without losing acknowledged entries', async () => {
    const host = await met()
    host.table = new Map([...commands, [unknown.name, unknown]])
    await host.restart()
    assert.equal(quarantineReason(host), null)
    await host.led(7)
    assert.ok(await host.run(1_000, () => host.get(7, 'k') === 'new'))
  })
})

describe('a host', () => {
  it('writes nothing more for a replica that it destroys', async () => {
    const host = new SingleHost()
    host.start()
    await host.found(3, 7)
    await host.put(7, 'k', 'v')
    // One batch hangs on the disk. The next one fills meanwhile and must be dropped.
    host.disk.stall()
    const first = host.propose(7, 'SET', 'k', 'w')
    await host.run(10)
    const second = host.propose(7, 'SET', 'k', 'x')
    await host.run(10)
    const destroyed = host.host.destroy(7)
    await host.run(10)
    host.disk.unstall()
    await host.waitFor(destroyed)
    assert.deepEqual(
      [...first, ...second].map(each => each.ok || each.isDefinite),
      [false, false],
    )
    await host.run(1_000)
    assert.deepEqual([...host.stateDisk.tables.keys()], [])
    await host.restart()
    assert.equal(host.host.replicas.has(7), false)
  })

  it('is intact or gone with its rows after a crash at any moment, and no other rows are deleted', async () => {
    const outcomes = new Set<string>()
    for (let ms = 0; ms < 3; ms += 0.1) {
      const host = new SingleHost()
      const { state } = host.start()
      await host.found(3, 7)
      await host.put(7, 'k', 'v')
      const replica = host.host.replica(7)!
      await host.waitFor(host.host.checkpointer.cover(replica, replica.appliedIndex))
      // The journal does not know these rows.
      await host.waitFor(state.open(8).checkpoint({ ...born, configuration: configuration() }))
      void host.host.destroy(7)
      await host.run(ms)
      const { recovered } = await host.restart()
      const isIntact = host.host.replicas.has(7)
      outcomes.add(isIntact ? 'intact' : recovered.length > 0 ? 'resumed' : 'gone')
      assert.equal(host.get(7, 'k'), isIntact ? 'v' : null)
      assert.deepEqual([...host.stateDisk.tables.keys()], isIntact ? [7, 8] : [8])
      assert.equal((await host.restart()).recovered.length, isIntact ? 1 : 0)
    }
    assert.deepEqual([...outcomes], ['intact', 'resumed', 'gone'])
  })

  it('creates a replica once despite concurrent requests', async () => {
    const host = new SingleHost()
    host.start()
    await host.waitFor(Promise.all([host.host.replicas.create(3, 7), host.host.replicas.create(3, 7)]))
    assert.equal([...host.host.all()].length, 1)
  })

  it('does not create a replica in response to a message', async () => {
    const host = new SingleHost()
    host.start()
    host.host.receive('n2', [{ group: 3, message: draft('MsgHeartbeat', 1, 9, 7) }])
    await host.run(1_000)
    assert.deepEqual([host.host.replicas.has(7), host.incarnation.sent], [false, []])
  })

  it('acknowledges nothing before the disk has it', async () => {
    const host = new SingleHost()
    host.start()
    await host.found(3, 7)
    await host.put(7, 'k', 'v')
    host.disk.stall()
    const reported = host.propose(7, 'SET', 'k', 'w')
    await host.run(2_000)
    assert.deepEqual([reported, host.get(7, 'k')], [[], 'v'])
    host.disk.unstall()
    await host.run(100)
    assert.deepEqual([reported.length, host.get(7, 'k')], [1, 'w'])
  })

  it('batches the writes that arrive during a write into the next one', async () => {
    const host = new SingleHost()
    host.start()
    await host.found(3, 7)
    await host.put(7, 'k', 'v')
    await host.run(1_000)
    const before = host.disk.counts.commits
    const reported = Array.from({ length: 500 }, (_, i) => host.propose(7, 'SET', `k${i}`, 'v'))
    await host.run(40, () => reported.every(each => each.length > 0))
    assert.ok(reported.every(each => each[0]?.ok))
    assert.ok(host.disk.counts.commits - before <= 4, `${host.disk.counts.commits - before} syncs`)
  })

  it('stops the node after a single failed sync, and acknowledges nothing from it', async () => {
    const host = new SingleHost()
    host.start()
    await host.found(3, 7)
    await host.put(7, 'k', 'v')
    host.disk.failOnce('sync')
    const reported = host.propose(7, 'SET', 'k', 'w')
    await host.run(1_000)
    assert.equal(host.incarnation.fatal.length > 0, true)
    assert.deepEqual(reported, [])
    assert.equal(host.get(7, 'k'), 'v')
  })

  it('starts no write after it is stopped, and waits for the one in flight', async () => {
    const host = new SingleHost()
    host.start()
    await host.found(3, 7)
    await host.put(7, 'k', 'v')
    host.disk.stall()
    const first = host.propose(7, 'SET', 'k', 'w')
    await host.run(10)
    const second = host.propose(7, 'SET', 'k', 'x')
    let isStopped = false
    const stopped = host.host.stop().then(() => {
      isStopped = true
    })
    const outcome = (reported: typeof first) =>
      reported.map(each => each.ok || [each.isDefinite, (each.error as { code?: string }).code])
    assert.deepEqual(outcome(first), [[false, 'OUTCOME_UNKNOWN']])
    assert.deepEqual(outcome(second), [[true, 'SHUTTING_DOWN']])
    assert.deepEqual(outcome(host.propose(7, 'SET', 'k', 'y')), [[true, 'SHUTTING_DOWN']])
    await host.run(100)
    assert.equal(isStopped, false)
    const lastIndex = host.incarnation.journal.lastIndex(7)
    host.disk.unstall()
    await host.waitFor(stopped)
    await host.run(1_000)
    assert.equal(host.incarnation.journal.lastIndex(7), lastIndex)
    assert.deepEqual([first.length, second.length], [1, 1], 'settled once')
  })
})

describe('a node', () => {
  it('bounds the uncommitted data of all groups together, and makes further writes wait', async () => {
    const host = new SingleHost()
    host.uncommittedBytesMax = 1_000
    host.start()
    await host.found(3, 7)
    await host.found(4, 8)
    const value = 'v'.repeat(600)
    host.disk.stall()
    const reported = [7, 7, 7, 8].map((replica, i) => host.propose(replica, 'SET', 'k', value + i))
    await host.run(200)
    assert.deepEqual(
      [7, 8].map(id => host.host.replica(id)!.writes.queuedCount),
      [1, 1],
    )
    assert.ok(host.host.counters.turns < 100, 'the loop rests meanwhile')
    host.disk.unstall()
    await host.run(200)
    assert.deepEqual(
      reported.map(([settled]) => settled?.ok),
      [true, true, true, true],
    )
    assert.equal(host.get(7, 'k'), `${value}2`)
  })
})

describe('a sweep', () => {
  it('continues at once while more has expired than one entry may delete', async () => {
    const host = new SingleHost()
    host.start()
    await host.found(3, 7)
    const fields = Array.from({ length: 2_500 }, (_, i) => [`f${i}`, 'v']).flat()
    for (let at = 0; at < fields.length; at += 1_000) {
      const reported = host.propose(7, 'HSET', 'h', ...fields.slice(at, at + 1_000))
      await host.run(1_000, () => reported.length > 0)
      assert.equal(reported[0]?.ok, true)
    }
    const rows = () => [...host.host.replica(7)!.state.range('', '\u00ff'.repeat(8))].length
    assert.ok(rows() > 2_500, `${rows()} rows`)
    host.propose(7, 'DEL', 'h')
    // This stands in for the call that is made once per cleanup_interval.
    await host.run(100)
    host.host.sweep()
    assert.ok(await host.run(2_000, () => rows() < 20), `${rows()} rows are left`)
  })
})

describe('a committed entry that is corrupted between startup and apply', () => {
  it('quarantines its replica while the node keeps running', async () => {
    const host = await lived()
    const marked = Buffer.from('the entry that rots')
    await host.write({
      replica: 7,
      hardState: hardState(1, 11),
      entries: [{ term: 1, index: 11, kind: 'normal', data: marked }],
    })
    await host.write({ replica: 7, configuration: configuration(8, 9) })
    host.kill()
    host.start()
    host.disk.flipBit(firstSegment, Buffer.from(host.journalBytes()).indexOf(marked))
    await host.found(4, 17)
    assert.match(quarantineReason(host) ?? '', /index 11: checksum mismatch/)
    assert.equal((await host.put(17, 'k', 'v')).ok, true)
    assert.deepEqual([host.incarnation.fatal, host.incarnation.sent], [[], []])
  })
})

describe('a leader that is deposed before its writes are replicated', () => {
  it('definitely rejects them all once the next leader has committed, however short its log is', async () => {
    const host = new SingleHost()
    host.open()
    const empty = entries(1, 2, 11).map(entry => ({ ...entry, data: new Uint8Array() }))
    await host.write({
      replica: 7,
      hardState: hardState(1, 10),
      entries: empty,
      configuration: configuration(8, 9),
      reset: born,
    })
    await host.restart()
    const replica = host.host.replica(7)!
    const receive = (message: Message) => host.host.receive('n8', [{ group: 3, message }])
    replica.raft.campaign()
    host.host.touch(replica)
    for (const kind of ['MsgPreVoteResp', 'MsgVoteResp'] as const) {
      await host.run(10)
      receive({ ...draft(kind, 7, 8, 2), context: encodePosition(10, 1) })
    }
    await host.led(7)
    const reported = ['a', 'b', 'c'].map(value => host.propose(7, 'SET', 'k', value))
    await host.run(10)
    assert.deepEqual(reported.flat(), [])
    const first: Entry = { term: 3, index: 11, kind: 'normal', data: new Uint8Array() }
    receive({ ...draft('MsgApp', 7, 8, 3), index: 10, logTerm: 1, entries: [first], commit: 11 })
    await host.run(10)
    assert.deepEqual(
      reported.flat().map(each => !each.ok && each.isDefinite),
      [true, true, true],
    )
  })
})

describe('a follower that has just started', () => {
  it('is not made fresh by a heartbeat from before its start, because it may have exposed its whole log', async () => {
    const host = new SingleHost()
    host.open()
    const empty = entries(1, 2, 11).map(entry => ({ ...entry, data: new Uint8Array() }))
    await host.write({
      replica: 7,
      hardState: hardState(1, 5),
      entries: empty,
      configuration: configuration(8, 9),
      reset: born,
    })
    await host.restart()
    for (const [commit, isFresh] of [
      [6, false],
      [10, true],
    ] as const) {
      host.host.receive('n8', [
        { group: 3, message: { ...draft('MsgHeartbeat', 7, 8, 1), commit, leaderCommit: commit } },
      ])
      await host.run(10)
      assert.equal(host.host.replica(7)!.isFresh, isFresh)
    }
  })
})
