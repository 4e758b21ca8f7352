import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { supportedLevel } from '../../../src/base/feature-levels.ts'
import { ByteReader } from '../../../src/base/lib/byte-reader.ts'
import { type Bytes, emptyBytes, toLatin1 } from '../../../src/base/lib/bytes.ts'
import { runToEnd } from '../../../src/base/lib/pausable.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import type { Command, Reply } from '../../../src/core/commands/command.ts'
import { encodeEnvelope } from '../../../src/core/commands/machine/envelope.ts'
import { StateMachine } from '../../../src/core/commands/machine/machine.ts'
import { commands, parseCall } from '../../../src/core/commands/table.ts'
import * as steps from '../../../src/core/commands/transactions/commands.ts'
import {
  committedIn,
  encodeCommit,
  encodeFinish,
  encodeIds,
  encodePrepare,
  encodeRead,
  type Finish,
  readResponse,
} from '../../../src/core/commands/transactions/messages.ts'
import {
  addLocksOf,
  decodeReplies,
  emptyPiece,
  encodeReplies,
  type Piece,
} from '../../../src/core/commands/transactions/piece.ts'
import { Split } from '../../../src/core/commands/transactions/split.ts'
import { limits } from '../../../src/core/keyspace/limits.ts'
import { MemoryRows } from '../../../src/core/keyspace/rows/memory-rows.ts'
import type { SessionUse } from '../../../src/core/keyspace/sessions.ts'
import { encodeRecord } from '../../../src/core/keyspace/streams/record.ts'
import { transactionLimits } from '../../../src/core/keyspace/transactions/limits.ts'
import { decodeOutcome, outcomeIn } from '../../../src/core/keyspace/transactions/rows.ts'
import { ChangeRing } from '../../../src/core/keyspace/watch/changes.ts'
import { plain, rejection, Shard, sessionId, toBytes } from './shard.ts'

const flags = { mayWait: false, isDry: false, frees: false, takes: false }
const locked = rejection('LOCKED')
const conflict = rejection('CONFLICT')

/** `lines` are commands separated by semicolons. */
function pieceOf(lines: string, timeMs = 0): Piece {
  const operations = lines.split('; ').map((line, position) => {
    const [command = '', ...args] = line.split(' ')
    return { command, args: args.map(toBytes), position }
  })
  return { timeMs, seed: 7, level: 4, isIndependent: false, operations }
}

class Participant extends Shard {
  /** The IDs of two transactions that have 30 seconds to commit. */
  readonly id = toLatin1(sessionId(this.nowMs + 30_000, 1))
  readonly otherId = toLatin1(sessionId(this.nowMs + 30_000, 2))

  step({ name }: Command, args: readonly Bytes[], session: SessionUse | null = null): Reply {
    const operations = [{ command: name, args }]
    const applied = this.apply(encodeEnvelope({ timestampMs: this.nowMs, session, operations, level: 4 }))
    if (applied.kind === 'rejected') throw applied.error
    return applied.replies[0]!
  }

  prepare(lines: string, id = this.id, timeMs = 0) {
    const request = {
      ...flags,
      id,
      piece: pieceOf(lines, timeMs),
      primaryShard: 1,
      step: 1,
      locks: new Map(),
    }
    const response = readResponse(this.step(steps.prepare, encodePrepare(request)), 1)
    if (response instanceof Error) throw response
    return { revision: response.numbers[0]!, replies: decodeReplies(response.bytes).map(plain) }
  }

  finish(verdict: Finish['verdict'], revision: number, id = this.id): void {
    this.step(steps.finish, encodeFinish({ id, verdict, revision }))
  }

  commit(lines: string, id = this.id, session: SessionUse | null = null, expected = emptyBytes) {
    const participants = new Map([[0, 5]])
    const request = { ...flags, id, piece: pieceOf(lines), participants, expected, note: emptyBytes }
    return committedIn(this.step(steps.commit, encodeCommit(request), session))!
  }

  resolve(id = this.id) {
    const response = readResponse(this.step(steps.resolve, encodeIds([id])), 2)
    assert(!(response instanceof Error))
    return decodeOutcome(response.bytes)
  }

  /** Returns a function that tells whether the keys that `lines` read may have changed since now. */
  since(lines: string): () => boolean {
    const { revision: sinceRevision, logClockMs: sinceMs } = this.machine
    const args = encodeRead({ ...flags, id: this.id, piece: pieceOf(lines), sinceRevision, sinceMs })
    return () => {
      const result = this.machine.read(steps.readPiece, args, { wallNowMs: this.machine.logClockMs })
      assert(result.kind === 'reply')
      const response = readResponse(result.reply, 3)
      assert(!(response instanceof Error))
      return response.numbers[2] === 1
    }
  }
}

describe('a prepared piece', () => {
  it('changes nothing until it is committed, and nothing if it is aborted', () => {
    for (const [verdict, value] of [['commit', '6'] as const, ['abort', '5'] as const]) {
      const shard = new Participant()
      shard.call('SET', 'a', '5')
      const { revision, replies } = shard.prepare('INCR a; GET a')
      assert.deepEqual(replies, [6, '6'])
      const stale = shard.read('GET', ['a'], null)
      assert.equal(stale.kind === 'reply' && plain(stale.reply), '5')
      shard.finish(verdict, revision)
      assert.equal(shard.call('GET', 'a'), value)
    }
  })

  it('is finished without decoding it again, with the same result as at a replica that has restarted', t => {
    const names = t.mock.method(ByteReader.prototype, 'name')
    const finishOn = (restart: (shard: Participant) => void) => {
      const shard = new Participant()
      const piece = { ...pieceOf('GET a; APPEND a x; APPEND b y'), level: supportedLevel }
      const request = { ...flags, id: shard.id, piece, primaryShard: 1, step: 1, locks: new Map() }
      const response = readResponse(shard.step(steps.prepare, encodePrepare(request)), 1)
      assert(!(response instanceof Error))
      restart(shard)
      names.mock.resetCalls()
      shard.finish('commit', response.numbers[0]!)
      const decoded = names.mock.calls.filter(({ result }) => result === 'APPEND').length
      return [decoded, shard.call('GET', 'a'), shard.call('GET', 'b')]
    }
    assert.deepEqual(
      finishOn(() => {}),
      [0, 'x', 'y'],
    )
    assert.deepEqual(
      finishOn(({ machine }) => machine.reload()),
      [2, 'x', 'y'],
    )
  })

  it('excludes all access to what it writes, and writes to what it reads or guards', () => {
    const shard = new Participant()
    shard.prepare('SET written 1; GET read; KEY.GUARD guarded 0')
    assert.throws(() => shard.call('GET', 'written'), locked)
    for (const key of ['written', 'read', 'guarded']) {
      assert.throws(() => shard.call('DEL', key), locked)
      assert.throws(() => shard.prepare(`SET ${key} 2`, shard.otherId), locked)
    }
    assert.equal(shard.call('GET', 'read'), null)
    assert.deepEqual(shard.prepare('GET read; SET free 1', shard.otherId).replies, [null, true])
  })

  it('keeps a group as it is until its offsets have moved, even if the member times out', () => {
    for (const [verdict, offset] of [['commit', '5'] as const, ['abort', '2'] as const]) {
      const shard = Object.assign(new Participant(), { level: 14 })
      shard.call('GROUP.JOIN', 'g', 'm', '1000', 'sticky', '1', '1')
      shard.call('GROUP.COMMIT', 'g', 'm', '1', '1', '0', '2')
      assert.throws(() => shard.prepare('GROUP.MOVE g m 1 1 0 1 5'), rejection('CONDITION_NOT_MET'))
      assert.throws(() => shard.prepare('GROUP.MOVE g m 1 1 1 2 5'), rejection('STALE_GENERATION'))
      const { revision } = shard.prepare('GROUP.MOVE g m 1 1 0 2 5')
      for (const line of [
        'OFFSETS g',
        'LEAVE g m',
        'JOIN g n 1000 sticky 1 1',
        'RESET g FORCE 1 0 0',
        'DELETE g FORCE',
      ]) {
        const [name, ...args] = line.split(' ')
        assert.throws(() => shard.call(`GROUP.${name}`, ...args), locked, line)
      }
      const timeOut = () => {
        for (let i = 0; i < 3; i++) {
          shard.nowMs += 5_000
          shard.sweep(undefined, 14)
        }
      }
      timeOut()
      shard.finish(verdict, revision)
      timeOut()
      const { members, offsets } = JSON.parse(String(shard.call('GROUP.DESCRIBE', 'g')))
      assert.deepEqual([members, String(offsets[0].offset)], [[], offset])
    }
  })

  it('stops an entry that reaches a locked key without naming it', () => {
    const shard = new Participant()
    shard.call('RPUSH', '{t}list', 'a')
    shard.prepare('SET {t}weight:a 1')
    assert.throws(() => shard.call('SORT', '{t}list', 'GET', '{t}weight:*', 'ALPHA'), locked)
  })

  it('leaves no trace of a locked entry, which can be repeated under its session', () => {
    const shard = new Participant()
    const session = { id: sessionId(shard.nowMs), sequence: 2, ackedBelow: 1 }
    const operations = [shard.operation('INCR', 'free'), shard.operation('INCR', 'a')]
    const envelope = { timestampMs: shard.nowMs, session, operations, level: 4, isIndependent: true }
    const { revision } = shard.prepare('SET a 10')
    assert.equal(shard.apply(encodeEnvelope(envelope)).kind, 'rejected')
    shard.finish('commit', revision)
    const applied = shard.apply(encodeEnvelope(envelope))
    assert.deepEqual(applied.kind === 'replies' && applied.replies.map(plain), [1, 11])
  })

  it('locks nothing if it is rejected, and names the command by its position', () => {
    const shard = new Participant()
    shard.call('SET', 'a', '1')
    assert.throws(() => shard.prepare('SET b 1; SET a 2 NX'), { facts: { operation: 2, command: 'SET' } })
    assert.equal(shard.machine.locks.size, 0)
  })

  it('is applied as it was tried, despite expiry, the sweep and FLUSHALL', () => {
    const shard = new Participant()
    shard.call('SET', 'a', '5', 'PX', '100')
    shard.call('SADD', 'set', ...'abcdefghijklmnop')
    const { revision, replies } = shard.prepare('INCR a; PERSIST a; SRANDMEMBER set; SPOP set')
    shard.nowMs += 1_000
    shard.sweep()
    assert.equal(shard.call('FLUSHALL'), 2)
    shard.finish('commit', revision)
    assert.equal(shard.call('GET', 'a'), '6')
    assert.deepEqual(
      [shard.call('SCARD', 'set'), shard.call('SISMEMBER', 'set', String(replies[3]))],
      [15, 0],
    )
  })

  it('must not disagree with its shard about what has expired', () => {
    const shard = new Participant()
    const triedMs = shard.nowMs
    shard.call('SET', 'a', '5', 'PX', '100')
    shard.nowMs += 100
    assert.throws(() => shard.prepare('PERSIST a', shard.id, triedMs), conflict)
  })

  it('is applied once, whichever requests are duplicated', () => {
    const shard = new Participant()
    const first = shard.prepare('INCR a')
    assert.deepEqual(shard.prepare('INCR a'), first)
    shard.finish('commit', first.revision)
    shard.prepare('INCR a')
    shard.finish('commit', first.revision)
    assert.equal(shard.call('GET', 'a'), '1')
  })

  it('survives a late release of its predecessor', () => {
    const shard = new Participant()
    const first = shard.prepare('INCR a')
    shard.finish('release', first.revision)
    const second = shard.prepare('INCR a')
    shard.finish('release', first.revision)
    shard.finish('commit', second.revision)
    assert.equal(shard.call('GET', 'a'), '1')
  })

  it('keeps its locks in a replica that starts from the rows', () => {
    const shard = new Participant()
    shard.prepare('SET a 1; GET b')
    assert.deepEqual(
      new StateMachine(shard.rows, commands).locks.holders.entries(),
      shard.machine.locks.holders.entries(),
    )
  })
})

describe('the home of a transaction', () => {
  it('decides once', () => {
    const shard = new Participant()
    assert.equal(shard.resolve().isCommitted, false)
    assert.throws(() => shard.commit('INCR a'), conflict)
    shard.commit('INCR a', shard.otherId)
    shard.commit('INCR a', shard.otherId)
    assert.deepEqual(shard.resolve(shard.otherId), { isCommitted: true, participants: new Map([[0, 5]]) })
    assert.equal(shard.call('GET', 'a'), '1')
  })

  it('gives a second attempt under the same session the reply of the first', () => {
    const shard = new Participant()
    const session = { id: sessionId(shard.nowMs), sequence: 2, ackedBelow: 1 }
    const first = shard.commit('INCR a', shard.id, session)
    assert.deepEqual(shard.commit('INCR a', shard.otherId, session), first)
    assert.equal(shard.resolve(shard.otherId).isCommitted, false)
  })

  it('commits only if the replies are the expected ones', () => {
    const shard = new Participant()
    const one = encodeReplies([{ kind: 'count', count: 1 }])
    shard.commit('INCR a', shard.id, null, one)
    assert.throws(() => shard.commit('INCR a', shard.otherId, null, one), conflict)
    assert.equal(shard.call('GET', 'a'), '1')
  })

  it('forgets an outcome only when a late commit is certain to be rejected', () => {
    const shard = new Participant()
    shard.commit('INCR a')
    shard.step(steps.forget, encodeIds([shard.id]))
    assert.notEqual(outcomeIn(shard.rows, shard.id), undefined)
    shard.nowMs += 30_001
    shard.step(steps.forget, encodeIds([shard.id]))
    assert.equal(outcomeIn(shard.rows, shard.id), undefined)
    assert.throws(() => shard.commit('INCR a'), conflict)
  })
})

describe('a read without locks', () => {
  it('notices a write, an expiry, and a key that came and went', () => {
    const shard = new Participant()
    shard.call('SET', 'expiring', '1', 'PX', '100')
    const checks = ['written', 'expiring', 'gone', 'untouched'].map(key => shard.since(`GET ${key}`))
    shard.nowMs += 100
    shard.call('MSET', 'written', '1', 'gone', '1')
    shard.call('DEL', 'gone')
    assert.deepEqual(
      checks.map(isChanged => isChanged()),
      [true, true, true, false],
    )
  })
})

describe('a prepared append', () => {
  it('locks its partition under every routing key, and no other', () => {
    const shard = new Participant()
    const record = encodeRecord({ value: toBytes('v'), key: null, headers: [], type: 0 })
    const append = (key: string, partition: string) =>
      shard.call('STREAM.APPEND', key, '1', partition, record)
    const operations = [{ ...shard.operation('STREAM.APPEND', '{a}s/0', '1', '0', record), position: 0 }]
    const piece = { ...pieceOf('GET a'), operations }
    shard.step(
      steps.prepare,
      encodePrepare({ ...flags, id: shard.id, piece, primaryShard: 1, step: 1, locks: new Map() }),
    )
    const { revision, locks } = shard.machine.locks.holders.get(shard.id)!
    for (const key of ['{a}s/0', '{a}other']) {
      assert.throws(() => append(key, '0'), locked)
      // A read waits at the leader for the locks that it declares.
      const read = shard.operation('STREAM.INFO', key, '1', '0')
      assert.deepEqual([...addLocksOf([read], commands).keys()], [...locks.keys()])
    }
    assert.equal(append('{a}s/0', '1'), 0)
    shard.finish('commit', revision)
    assert.equal(append('{a}other', '0'), 1)
  })
})

describe('a damaged request', () => {
  it('is rejected or applied, and never stops the replica', () => {
    const random = new Prng(38)
    const shard = new Participant()
    const piece = { ...pieceOf('GET a'), operations: [] }
    const requests = [
      [
        steps.prepare,
        encodePrepare({
          ...flags,
          id: shard.id,
          piece,
          primaryShard: 1,
          step: 1,
          locks: new Map([['a', true]]),
        }),
      ],
      [steps.finish, encodeFinish({ id: shard.id, verdict: 'commit', revision: 1 })],
      [steps.resolve, encodeIds([shard.id])],
      [steps.forget, encodeIds([shard.id])],
    ] as const
    for (let round = 0; round < 2_000; round++) {
      const [command, [request]] = requests[random.below(requests.length)]!
      const damaged = Uint8Array.from(request!.subarray(0, request!.length - random.below(2)))
      damaged[random.below(damaged.length)] = random.below(256)
      try {
        shard.step(command, [damaged])
      } catch (error) {
        assert.match((error as { code: string }).code, /^(INVALID_ARGUMENT|LOCKED|CONFLICT)$/)
      }
    }
  })
})

describe('a piece that was tried before some fields of a hash expired', () => {
  /** The field `short` expires after the trial, `long` much later, and `kept` never. */
  function prepareLate(
    lines: string,
    { level = 5, hasKept: hasRetained = true, lock = null as boolean | null } = {},
  ) {
    const shard = new Participant()
    shard.call('HSET', 'h', 'short', '1', 'long', '1', ...(hasRetained ? ['kept', '1'] : []))
    shard.call('HPEXPIRE', 'h', '100', 'FIELDS', '1', 'short')
    shard.call('HPEXPIRE', 'h', '9000', 'FIELDS', '1', 'long')
    const request = { ...flags, id: shard.id, primaryShard: 1 }
    if (lock !== null)
      shard.step(
        steps.prepare,
        encodePrepare({ ...request, piece: emptyPiece, step: 0, locks: new Map([['h', lock]]) }),
      )
    const piece = { ...pieceOf(lines, shard.nowMs), level }
    shard.nowMs += 100
    const reply = shard.step(steps.prepare, encodePrepare({ ...request, piece, step: 1, locks: new Map() }))
    assert.ok(!(readResponse(reply, 1) instanceof Error))
  }

  it('is prepared if it did not touch them, from feature level 5', () => {
    for (const lines of ['HGET h long', 'HSET h new 1; HDEL h long', 'EXISTS h', 'TXN.DUMP h', 'DEL h']) {
      prepareLate(lines)
      assert.throws(() => prepareLate(lines, { level: 4 }), conflict)
    }
    prepareLate('HINCRBY h long 1', { hasKept: false })
  })

  it('conflicts if it observed one of them', () => {
    for (const lines of [
      'HGET h short',
      'HINCRBY h short 1',
      'HDEL h short',
      'HLEN h',
      'HGETALL h',
      'RENAME h g; HLEN g',
    ])
      assert.throws(() => prepareLate(lines), conflict, lines)
    assert.throws(() => prepareLate('HDEL h long; EXISTS h', { hasKept: false }), conflict)
  })

  it('may observe them if it locked the hash exclusively before the trial', () => {
    prepareLate('HLEN h; HGET h short', { lock: true })
    assert.throws(() => prepareLate('HLEN h', { lock: false }), conflict)
  })
})

describe('a large piece', () => {
  const many = (line: (i: number) => string) => Array.from({ length: 2_000 }, (_, i) => line(i)).join('; ')

  function stateAfterRequests() {
    const shard = new Participant()
    const session = { id: sessionId(shard.nowMs), sequence: 1, ackedBelow: 0 }
    shard.call('SET', 'old', '1')
    const { revision, replies } = shard.prepare(`DEL old; ${many(i => `SET key:${i} ${i} PX 50`)}`)
    assert.throws(() => shard.commit(`${many(i => `INCR counter:${i}`)}; GET key:7`, shard.otherId), locked)
    shard.finish('commit', revision)
    assert.throws(() => shard.prepare(`${many(i => `RPUSH list ${i}`)}; LPOP key:7`), rejection('WRONG_TYPE'))
    const commit = (id: string) =>
      shard.commit(
        many(i => `INCR counter:${i % 900}`),
        id,
        session,
      )
    const commits = [commit(shard.otherId), commit(shard.id)]
    assert.deepEqual([shard.call('GET', 'key:1999'), shard.call('GET', 'counter:0')], ['1999', '3'])
    return { replies, commits, rows: hexRows(shard.rows), entries: shard.entries }
  }

  const hexRows = (rows: MemoryRows) =>
    [...rows.range('', '\xff')].map(([key, value]) => [key, Buffer.from(value).toString('hex')])

  function replay(entries: readonly Bytes[]) {
    const [rows, ring] = [new MemoryRows(), new ChangeRing()]
    const machine = new StateMachine(rows, commands, ring)
    const changes = () => ring.read(0, 0, { kind: 'prefix', prefix: '' }, Number.POSITIVE_INFINITY).changes
    let pauses = 0
    for (const [i, entry] of entries.entries()) {
      const before = [ring.size, machine.revision]
      for (machine.applyEntry(i + 1, entry, 0); machine.isPartial; machine.applyEntry(i + 1, entry, 0)) {
        assert.deepEqual([ring.size, machine.revision], before)
        pauses++
      }
    }
    machine.flush()
    return { pauses, state: { rows: hexRows(rows), changes: changes() } }
  }

  it('is applied in steps, with the same replies, rows and changes as at once', t => {
    const results = stateAfterRequests()
    const stepwise = replay(results.entries)
    const { largePieceBytes } = transactionLimits
    t.after(() => Object.assign(transactionLimits, { largePieceBytes }))
    transactionLimits.largePieceBytes = Number.POSITIVE_INFINITY
    assert.deepEqual(stateAfterRequests(), results)
    assert.deepEqual(replay(results.entries), { pauses: 0, state: stepwise.state })
    assert.ok(stepwise.pauses > 40, `${stepwise.pauses} pauses`)
  })

  it('gives the shard the revisions of a batch only together with its changes, which a watch would otherwise skip', () => {
    const source = new Participant()
    const piece = { ...pieceOf(many(i => `SET key:${i} ${i}`)), level: supportedLevel, isStepwise: true }
    const request = {
      ...flags,
      id: source.id,
      piece,
      participants: new Map(),
      expected: emptyBytes,
      note: emptyBytes,
    }
    source.step(steps.commit, encodeCommit(request))
    assert.equal(source.machine.revision, piece.operations.length)
    assert.ok(replay(source.entries).pauses > 0)
  })

  it('leaves nothing behind if a snapshot replaces the rows during a pause', () => {
    const source = new Participant()
    source.commit(many(i => `SET key:${i} ${i}`))
    const shard = new Participant()
    shard.machine.applyEntry(1, source.entries[0]!, 0)
    assert.equal(shard.machine.isPartial, true)
    shard.machine.reload()
    shard.call('SET', 'other', '1')
    assert.deepEqual([shard.call('GET', 'key:0'), shard.call('DBSIZE')], [null, 1])
  })

  it('of one command has many operations, whose replies are combined in order', () => {
    const keys = Array.from({ length: limits.argumentsMax + 1 }, (_, i) => toBytes(`${i}`))
    const split = new Split([parseCall('MGET', keys)], 2)
    const echo = ({ args }: { readonly args: readonly Bytes[] }): Reply => {
      assert.ok(args.length <= transactionLimits.incrementItemsMax)
      return { kind: 'list', items: args.map(value => ({ value })) }
    }
    const [reply] = runToEnd(
      split.combine(new Map([...split.pieces].map(([shard, piece]) => [shard, piece.map(echo)]))),
    )
    assert.ok(reply?.kind === 'list' && keys.every((key, i) => reply.items[i]?.value === key))
  })
})
