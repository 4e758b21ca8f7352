/** Effects must leave a replica exactly as running the commands on it would. */
import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { featureLevels } from '../../../../src/base/feature-levels.ts'
import { type Bytes, fromUtf8 } from '../../../../src/base/lib/bytes.ts'
import { runToEnd } from '../../../../src/base/lib/pausable.ts'
import type { Reply } from '../../../../src/core/commands/command.ts'
import { chunksMax, entriesOf, headOf } from '../../../../src/core/commands/effects/entry.ts'
import type { Effects, Job } from '../../../../src/core/commands/effects/job.ts'
import { packWrite } from '../../../../src/core/commands/effects/packed-write.ts'
import { JobRunner, runJob } from '../../../../src/core/commands/effects/runner.ts'
import { encodeEnvelope, type Operation } from '../../../../src/core/commands/machine/envelope.ts'
import { StateMachine } from '../../../../src/core/commands/machine/machine.ts'
import { requestArgs } from '../../../../src/core/commands/scripts/request.ts'
import type { Supervisor } from '../../../../src/core/commands/scripts/supervision.ts'
import { atomicArgs, repliesOf } from '../../../../src/core/commands/server/atomic.ts'
import { decodeResult } from '../../../../src/core/commands/shared/entry-result.ts'
import { commands, parseCall } from '../../../../src/core/commands/table.ts'
import { MovementRing } from '../../../../src/core/keyspace/geo/movements.ts'
import { MemoryRows } from '../../../../src/core/keyspace/rows/memory-rows.ts'
import { prefixes, systemRows } from '../../../../src/core/keyspace/rows/rows.ts'
import type { SessionUse } from '../../../../src/core/keyspace/sessions.ts'
import { encodeRecord } from '../../../../src/core/keyspace/streams/record.ts'
import { ChangeRing, changeLimits } from '../../../../src/core/keyspace/watch/changes.ts'
import { plain, rejection, sessionId, toBytes } from '../shard.ts'

const nowMs = 1_700_000_000_000
const term = 3
const unlimited = { check() {}, reserve() {} }
const session: SessionUse = { id: sessionId(nowMs), sequence: 2, ackedBelow: 2 }

const op = (command: string, ...args: (string | Bytes)[]): Operation => ({ command, args: args.map(toBytes) })

function script(body: string): Operation {
  const request = { routingKey: fromUtf8('k'), script: fromUtf8(body), keys: [], args: [], grants: null }
  const options = {
    form: 'body',
    isReadOnly: false,
    isAllOrNothing: false,
    shardCount: 1,
    caller: 1,
  } as const
  return { command: 'SCRIPT.RUN', args: requestArgs({ ...request, ...options }) }
}

class Replica {
  readonly rows = new MemoryRows()
  readonly rings = [new ChangeRing(), new MovementRing()] as const
  machine = new StateMachine(this.rows, commands, ...this.rings)
  index = 0
  level = 5

  apply(entry: Bytes, entryTerm = term) {
    return this.machine.apply(++this.index, entry, entryTerm)
  }

  run(operations: readonly Operation[], database = 0, use: SessionUse | null = null) {
    const { level } = this
    const envelope = { timestampMs: nowMs, session: use, operations, level, isIndependent: true, database }
    return this.apply(encodeEnvelope(envelope))
  }

  compute(
    operations: readonly Operation[],
    more: Partial<Job> = {},
    supervisor: Supervisor = unlimited,
  ): Effects {
    const { logClockMs, revision } = this.machine
    const job = { operations, isIndependent: true, database: 0, level: this.level, term, nowMs, logClockMs }
    return runJob(
      this.rows,
      commands,
      { ...job, revision: revision + 1, isOutOfSpace: false, ...more },
      supervisor,
    )
  }

  /** With `chunkBytes`, the write is a long one. */
  entriesOf(operations: readonly Operation[], database = 0, chunkBytes: number | null = null): Bytes[] {
    const revision = this.machine.revision + 1 + (chunkBytes === null ? 0 : chunksMax)
    const { changes, result, isFreeing } = this.compute(operations, { database, revision })
    const computed = { timestampMs: nowMs, revision, writes: [{ session, result, changes }] }
    const encoder = entriesOf({ index: this.index, term, isFreeing }, computed, chunkBytes)
    const entries: Bytes[] = []
    for (let next = encoder.next(); ; next = encoder.next()) {
      entries.push(next.value)
      if (next.done === true) return entries
    }
  }

  get(key: string) {
    const result = this.machine.read(commands.get('GET')!, [fromUtf8(key)], { wallNowMs: null })
    return result.kind === 'reply' ? plain(result.reply) : result
  }

  state() {
    const everything = { kind: 'prefix', prefix: '', database: 'all' } as const
    const rows = [...this.rows.range('', '\xff')].map(([key, value]) => [
      key,
      Buffer.from(value).toString('hex'),
    ])
    const changes = this.rings.map(
      ring => ring.read(ring.start, 0, everything, Number.POSITIVE_INFINITY).changes,
    )
    return { rows, changes, revision: this.machine.revision }
  }
}

const record = encodeRecord({ value: fromUtf8('value'), key: null, headers: [], type: 0 })
const fill = script("for i = 1, 40 do redis.call('set', 'k' .. i, i) end return string.rep('x', 500)")

describe('effects', () => {
  const earlier = [
    op('SET', 'old', '1'),
    op('SET', 'due', '1', 'PXAT', String(nowMs + 1)),
    op('SADD', 's', 'a'),
  ]
  const cases: Record<string, readonly Operation[]> = {
    'a script': [
      script(`redis.call('del', 'old', 's') redis.call('hset', 'h', 'f', math.random()) redis.call('expire', 'h', 9)
        redis.pcall('incr', 'h') redis.call('xadd', 'x', '*', 'f', 'v') redis.call('set', 'brief', 1)
        redis.call('del', 'brief') redis.call('rename', 'due', 'moved') return redis.call('zadd', 'z', 1, 'm')`),
    ],
    'a script that fails after writing': [script("redis.call('incr', 'old') error('late')")],
    'a MULTI with a command that fails': [op('LPUSH', 'old', 'a'), fill, op('APPEND', 'k1', 'more')],
  }
  const inDatabase0 = {
    'records and geo objects': [
      op('STREAM.APPEND', 'p', '7', '0', record, record),
      op('STREAM.TRIM', 'p', '7', '0', '1'),
      op('GEO.SAVE', 'cars', 'a', '1', '2'),
      fill,
    ],
  }
  for (const database of [0, 5])
    for (const [name, operations] of Object.entries(database === 0 ? { ...cases, ...inDatabase0 } : cases))
      it(`of ${name} in database ${database} equal those of the commands`, () => {
        const [running, storing] = [new Replica(), new Replica()]
        for (const each of [running, storing]) each.run(earlier, database)
        const before = storing.state()
        const [entry] = storing.entriesOf(operations, database)
        assert.deepEqual(storing.state(), before)
        assert.equal(running.run(operations, database, session).kind, 'replies')
        assert.equal(storing.apply(entry!).effects, 'applied')
        assert.deepEqual(storing.state(), running.state())
      })

  const flushes = {
    'before its writes': [
      "redis.call('flushdb') redis.call('set', 'k1', 'new') redis.call('del', 'k2')",
      true,
    ],
    'between its writes': [
      "redis.call('set', 'a', 1) redis.call('flushdb') redis.call('set', 'k1', 'new')",
      false,
    ],
  } as const
  for (const [name, [body, isGap]] of Object.entries(flushes))
    it(`of a script that flushes many keys ${name} equal those of the commands`, () => {
      const [running, storing] = [new Replica(), new Replica()]
      for (const each of [running, storing]) {
        each.level = featureLevels.flushes
        each.run([script("for i = 1, 300 do redis.call('set', 'k' .. i, i) end")])
      }
      running.run([script(body)], 0, session)
      storing.apply(storing.entriesOf([script(body)])[0]!)
      assert.deepEqual(storing.state(), running.state())
      assert.deepEqual([storing.get('a'), storing.get('k1'), storing.get('k3')], [null, 'new', null])
      assert.equal(storing.rings[0].start, isGap ? storing.machine.revision : 0)
    })

  for (const database of [0, 5])
    it(`hold only the changed parts of a long string in database ${database}`, () => {
      const [running, storing] = [new Replica(), new Replica()]
      for (const each of [running, storing]) {
        each.level = featureLevels.proportionalCosts
        each.run([op('SET', 'k', 'x'.repeat(100_000)), op('SET', 'j', 'y'.repeat(9_000))], database)
        each.run([op('SETBIT', 'k', '7', '1')], database)
      }
      const edits = script(`redis.call('setbit', 'k', 500000, 1) redis.call('expire', 'k', 9)
        redis.call('setrange', 'k', 200000, 'far') redis.call('append', 'k', 'end') redis.pcall('incr', 'k')
        redis.call('rename', 'j', 'moved') redis.call('append', 'moved', 'z')`)
      const [entry] = storing.entriesOf([edits], database)
      assert.ok(entry!.length < 9_000 + 2_000, `${entry!.length} bytes`)
      running.run([edits], database, session)
      storing.apply(entry!)
      assert.deepEqual(storing.state(), running.state())
    })

  it('count the copies and the growth of a long string as work, so that they leave the main thread', () => {
    const replica = new Replica()
    replica.level = featureLevels.proportionalCosts
    replica.run([op('SET', 'k', 'x'.repeat(1_000_000)), op('SET', 'j', 'y'.repeat(9_000))])
    const stepsOf = (body: string) => {
      const steps: number[] = []
      const supervisor = { check: (more: number) => void steps.push(more), reserve: () => {} }
      replica.compute([script(body)], {}, supervisor)
      return steps.reduce((sum, each) => sum + each, 0)
    }
    assert.ok(stepsOf("for i = 1, 4 do redis.call('setbit', 'k', i, 1) end") < 10_000)
    assert.ok(stepsOf("for i = 1, 4 do redis.call('copy', 'k', 'k' .. i) end") >= 1_000_000)
    assert.ok(stepsOf("redis.call('setrange', 'j', 1009000, 'z')") >= 250_000)
  })

  it('carry the records of a stream', () => {
    const replica = new Replica()
    for (const entry of replica.entriesOf(inDatabase0['records and geo objects'], 0, 50)) replica.apply(entry)
    const args = ['p', '7', '0', '1', '1000'].map(fromUtf8)
    const result = replica.machine.read(commands.get('STREAM.READ')!, args, { wallNowMs: null })
    assert.match(JSON.stringify(result.kind === 'reply' && plain(result.reply)), /value/)
  })

  it('change nothing after another entry or in another term', () => {
    for (const isLate of [true, false]) {
      const replica = new Replica()
      const [entry] = replica.entriesOf([fill])
      if (isLate) replica.apply(new Uint8Array(0))
      assert.equal(replica.apply(entry!, isLate ? term : term + 1).effects, 'outdated')
      assert.equal(replica.get('k1'), null)
    }
  })

  it('in chunks become visible with the last entry, also after a restart between them', () => {
    const replica = new Replica()
    const entries = replica.entriesOf([fill], 0, 100)
    assert.deepEqual([...new Set(entries.map(each => headOf(each)!.kind))], ['changes', 'result', 'writes'])
    for (const entry of entries.slice(0, -1)) {
      replica.apply(entry)
      replica.machine = new StateMachine(replica.rows, commands, ...replica.rings)
      assert.equal(replica.get('k1'), null)
    }
    const seenRevision = replica.machine.revision
    const last = entries.at(-1)!
    replica.machine.applyEntry(replica.index + 1, last, term)
    assert.deepEqual([replica.machine.isPartial, replica.rings[0].size], [true, 0])
    replica.apply(last)
    assert.deepEqual([replica.get('k1'), replica.get('k40')], ['1', '40'])
    const { changes, rows } = replica.state()
    assert.equal(changes[0]!.filter(({ index }) => index > seenRevision).length, 40)
    assert.ok(!rows.some(([key]) => key![0] === prefixes.chunk || key === systemRows.chunks))
    const retried = replica.run([fill], 0, session)
    assert.ok(retried.isDuplicate && retried.kind === 'replies')
    assert.deepEqual(plain(retried.replies[0]!), ['x'.repeat(500), 1, 1, ''])
  })

  it('in chunks are dropped if another entry comes between them', () => {
    const [interrupted, other] = [new Replica(), new Replica()]
    const entries = interrupted.entriesOf([fill], 0, 100)
    for (const entry of [...entries.slice(0, 3), new Uint8Array(0), ...entries.slice(3)])
      interrupted.apply(entry)
    while (other.index < interrupted.index) other.apply(new Uint8Array(0))
    assert.deepEqual(interrupted.state(), other.state())
  })

  it('on more keys than a watch retains make it start over', t => {
    const { entryChangesMax } = changeLimits
    Object.assign(changeLimits, { entryChangesMax: 10 })
    t.after(() => Object.assign(changeLimits, { entryChangesMax }))
    const replica = new Replica()
    replica.apply(replica.entriesOf([fill])[0]!)
    assert.deepEqual([replica.rings[0].start, replica.rings[0].size], [replica.machine.revision, 0])
    assert.equal(replica.rings[0].startOf({ database: 1 }), 0)
  })

  it('on too many keys leave the watches of geo objects complete, and the reverse', t => {
    const { entryChangesMax } = changeLimits
    Object.assign(changeLimits, { entryChangesMax: 10 })
    t.after(() => Object.assign(changeLimits, { entryChangesMax }))
    const save = (id: number) => op('GEO.SAVE', 'cars', `car${id}`, '1', '2')
    const ringsAfter = (operations: readonly Operation[]) => {
      const replica = new Replica()
      replica.apply(replica.entriesOf(operations)[0]!)
      return replica.rings.map(({ start, size }) => (start === 0 ? size : 'gap'))
    }
    assert.deepEqual(ringsAfter([fill]), ['gap', 0])
    assert.deepEqual(ringsAfter([fill, save(1)]), ['gap', 1])
    const saves = Array.from({ length: 11 }, (_, id) => save(id))
    assert.deepEqual(ringsAfter([...saves, op('SET', 'k', 'v')]), [1, 'gap'])
  })

  it('that are damaged stop the replica', () => {
    const [entry] = new Replica().entriesOf([fill])
    assert.throws(() => new Replica().apply(entry!.subarray(0, -1)), rejection('CORRUPT'))
  })

  it('have new random numbers although the time and the revision repeat', () => {
    const runner = new JobRunner(new MemoryRows(), commands)
    const operations = [script('return math.random(1e9)')]
    const job = { operations, isIndependent: true, database: 0, level: 5, term, nowMs, logClockMs: nowMs }
    const draw = () => runner.run({ ...job, revision: 1, isOutOfSpace: true }, unlimited).result
    runner.start()
    assert.notDeepEqual(draw(), draw())
  })

  it('tell whether they add data, and store no script on a full disk', () => {
    const replica = new Replica()
    replica.run(earlier)
    const isFreeing = (body: string, isOutOfSpace = true) =>
      replica.compute([script(body)], { isOutOfSpace }).isFreeing
    assert.equal(isFreeing("return redis.call('get', 'old')"), true)
    assert.equal(isFreeing("return redis.call('del', 'old')"), true)
    assert.equal(isFreeing("return redis.call('set', 'old', 2, 'nx')"), true)
    assert.equal(isFreeing("redis.call('del', 'old') redis.call('set', 'new', 1)"), false)
    assert.equal(isFreeing('return 1', false), false)
    assert.equal(
      replica.compute([script('return 1'), op('SET', 'a', '1')], { isOutOfSpace: true }).isFreeing,
      false,
    )
  })

  it('tell whether they depend on an expiry that is not in the log', () => {
    const replica = new Replica()
    replica.run(earlier)
    const read = (key: string) => replica.compute([op('GET', key)], { nowMs: nowMs + 1 })
    assert.deepEqual([read('old').needsClock, read('due').needsClock], [false, true])
    assert.deepEqual(decodeResult(read('due').result), {
      kind: 'replies',
      revision: 2,
      replies: [{ kind: 'nil' }],
    })
  })
})

describe('a packed write', () => {
  const key = fromUtf8('k')
  const packed = ({ command, args }: Operation) =>
    op('KEY.PACKED', ...runToEnd(packWrite(parseCall(command, args))))
  const transaction = (command: string, ...operations: Operation[]) => ({
    command,
    args: atomicArgs(key, operations),
  })
  const resultOf = (operation: Operation) => {
    const { result, changes } = new Replica().compute([operation], { isIndependent: false })
    return { result: decodeResult(result), changes }
  }

  it('has the effects and the reply of the call that it carries', () => {
    const add = op('SADD', 'k', 'a', 'b')
    assert.deepEqual(resultOf(packed(add)), resultOf(add))
    const expiring = (unit: string, ms: number) => [op('SET', 'k', 'v', unit, `${ms}`), add, op('PTTL', 'k')]
    const { result, changes } = resultOf(packed(transaction('KEY.EXEC', ...expiring('PX', 50))))
    const expected = new Replica().compute(expiring('PXAT', nowMs + 50))
    const { replies } = decodeResult(expected.result) as { readonly replies: readonly Reply[] }
    assert.deepEqual(changes, expected.changes)
    assert.deepEqual(result.kind === 'replies' && repliesOf(result.replies[0]!), replies)
  })

  it('changes nothing if it is rejected, damaged or not made of Redis commands', () => {
    const whole = packed(op('SET', 'k', 'v')).args[2]!
    const cases: [Operation, string][] = [
      [packed(transaction('ATOMIC', op('SET', 'k', 'v'), op('SADD', 'k', 'a'))), 'WRONG_TYPE'],
      [packed(op('SET', 'k', 'v', 'EX', `${2n ** 62n}`)), 'INVALID_EXPIRE'],
      [op('KEY.PACKED', 'k', 'HSET', whole), 'WRONG_ARITY'],
      [op('KEY.PACKED', 'k', 'MGET', whole), 'INVALID_ARGUMENT'],
      [op('KEY.PACKED', 'k', 'TXN.PREPARE', whole), 'UNKNOWN_COMMAND'],
      ...Array.from(whole, (_, length): [Operation, string] => [
        op('KEY.PACKED', 'k', 'SET', whole.subarray(0, length)),
        'INVALID_ARGUMENT',
      ]),
    ]
    for (const [operation, code] of cases) {
      const { result, changes } = resultOf(operation)
      assert.deepEqual([result.kind === 'rejected' && result.error.code, changes.length], [code, 0])
    }
  })
})
