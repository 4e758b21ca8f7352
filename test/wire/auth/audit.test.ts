import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { RoundhouseError } from '../../../src/base/errors.ts'
import type { Clock } from '../../../src/base/lib/clock.ts'
import { loggerTo, silentLogger } from '../../../src/base/lib/logger.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import type { Batch } from '../../../src/cluster/node/streams/ports.ts'
import type { StreamService } from '../../../src/cluster/node/streams/streams.ts'
import { AuditTrail, auditLimits } from '../../../src/wire/auth/audit.ts'
import { accessEvents } from '../../../src/wire/auth/events.ts'
import { until } from '../grpc/harness.ts'

/** A clock on which waits return immediately. */
const clock: Clock = {
  now: () => 0,
  wall: () => Date.UTC(2026, 0, 1),
  after(_, run) {
    const timer = setImmediate(run)
    return () => clearImmediate(timer)
  },
}

/** A stream that does not exist at first, and rejects appends while `failure` is set. */
class Target {
  failure: Error | null = null
  isCreated = false
  readonly tries: Batch[] = []
  readonly records: Record<string, unknown>[] = []
  readonly streams = {
    create: async () => {
      this.isCreated = true
    },
    produce: async (batch: Batch) => {
      this.tries.push(batch)
      if (!this.isCreated) throw new RoundhouseError('NO_SUCH_STREAM', { stream: batch.stream })
      if (this.failure !== null) throw this.failure
      this.records.push(...batch.records.map(({ value }) => JSON.parse(Buffer.from(value).toString())))
    },
  } as unknown as StreamService
}

const trail = () =>
  new AuditTrail({ stream: 'audit', nodeId: 'n1', clock, random: new Prng(1), log: silentLogger })
const event = (what: string) => ({ event: 'administration', who: 'ops', what }) as const

describe('the audit trail', () => {
  it('buffers events until the node is ready, creates the stream, and writes in order', async () => {
    const target = new Target()
    const audit = trail()
    audit.note(event('one'))
    audit.note(event('two'))
    audit.open(target.streams, clock.wall)
    await until('it is written', () => target.records.length === 2)
    const at = '2026-01-01T00:00:00.000Z'
    assert.deepEqual(target.records[0], { at, node: 'n1', event: 'administration', who: 'ops', what: 'one' })
    assert.equal(target.records[1]!.what, 'two')
  })

  it('writes a retried event once, and reports how many events a full queue dropped', async () => {
    const target = new Target()
    const audit = trail()
    target.isCreated = true
    target.failure = new RoundhouseError('OUTCOME_UNKNOWN', { why: 'for the test' })
    audit.open(target.streams, clock.wall)
    for (let i = 0; i < auditLimits.queueMax + 5; i++) audit.note(event(`${i}`))
    await until('it is tried again', () => target.tries.length > 2)
    const ids = new Set(target.tries.map(({ session }) => Buffer.from(session!.id).toString('hex')))
    assert.equal(ids.size, 1)
    await until(
      'it is reported',
      () => audit.failure?.startsWith('cannot write to the audit stream: ') === true,
    )
    target.failure = null
    await until('all is written', () => target.records.length === auditLimits.queueMax)
    assert.equal(audit.failure, null)
    audit.note(event('last'))
    await until('the last is written', () => target.records.at(-1)!.what === 'last')
    assert.equal(target.records.at(-1)!.lost_before, 5)
  })

  it('writes its queue before a stop, and logs the events that it cannot write in time', async () => {
    const target = new Target()
    const logged: string[] = []
    const log = loggerTo('error', line => logged.push(JSON.parse(JSON.parse(line).event).what))
    const audit = new AuditTrail({ stream: 'audit', nodeId: 'n1', clock, random: new Prng(1), log })
    audit.open(target.streams, clock.wall)
    audit.note(event('one'))
    audit.note(event('two'))
    await audit.flush()
    assert.deepEqual(
      target.records.map(({ what }) => what),
      ['one', 'two'],
    )

    target.failure = new RoundhouseError('OUTCOME_UNKNOWN', { why: 'for the test' })
    audit.note(event('three'))
    await audit.flush()
    audit.close()
    assert.deepEqual(logged, ['three'])
  })
})

describe('auditing of access events', () => {
  it('summarizes a flood from one caller in a few lines, and still records other callers', async () => {
    const target = new Target()
    const audit = trail()
    audit.open(target.streams, clock.wall)
    const onEvent = accessEvents(clock, silentLogger, audit)
    const reject = (who: string, from: string) => onEvent({ event: 'refusal', who, from, what: 'no' })
    for (let i = 0; i < 1_000; i++) reject('an unknown user', `10.0.0.1:${i}`)
    reject('an unknown user', '10.0.0.2:1')
    reject('rita', '10.0.0.1:1')
    for (let i = 0; i < 100; i++)
      onEvent({ event: 'login', who: 'bob', what: 'password', from: `10.0.0.3:${i}` })
    await until('it is written', () => target.records.length === 13)
    assert.deepEqual(
      target.records.slice(-3).map(({ who: caller, from }) => `${caller} ${from}`),
      ['an unknown user 10.0.0.2:1', 'rita 10.0.0.1:1', 'bob 10.0.0.3:0'],
    )
  })
})
