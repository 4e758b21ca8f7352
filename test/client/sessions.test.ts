import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { type SequenceNumber, Sessions } from '../../src/base/api/sessions.ts'

const minute = 60_000

describe('sessions of a client', () => {
  it('start with a timestamp and issue sequences from 1', () => {
    const sessions = new Sessions(() => 1_700_000_000_000)
    const [first, second] = [sessions.take()!, sessions.take()!]
    assert.equal(first.id.byteLength, 16)
    assert.equal(first.id.readUIntBE(0, 6), 1_700_000_000_000)
    assert.deepEqual([first.sequence, second.sequence], [1, 2])
    assert.deepEqual(first.id, second.id)
  })

  it('advance the watermark to the oldest unsettled sequence', () => {
    const sessions = new Sessions()
    const [one, two, three] = [sessions.take()!, sessions.take()!, sessions.take()!]
    two.settle()
    assert.equal(three.ackedBelow(), 1)
    one.settle()
    assert.equal(three.ackedBelow(), 3)
    three.settle()
    assert.equal(three.ackedBelow(), 4)
    one.settle()
    assert.equal(three.ackedBelow(), 4)
  })

  it('are abandoned when a write hangs and 1,000 more have followed it', () => {
    const sessions = new Sessions()
    const hanging = sessions.take()!
    const others = Array.from({ length: 1_000 }, () => sessions.take()!)
    assert.deepEqual(others[998]!.id, hanging.id)
    assert.notDeepEqual(others[999]!.id, hanging.id)
    assert.equal(others[999]!.sequence, 1)
    assert.equal(sessions.count, 2)
    hanging.settle()
    for (const other of others) other.settle()
    assert.equal(sessions.count, 1)
  })

  it('are renewed after 45 minutes, and when the clock was set back', () => {
    let now = 1_700_000_000_000
    const sessions = new Sessions(() => now)
    const first = sessions.take()!
    now += 44 * minute
    assert.deepEqual(sessions.take()!.id, first.id)
    now += 2 * minute
    const second = sessions.take()!
    assert.notDeepEqual(second.id, first.id)
    now -= 10 * minute
    assert.notDeepEqual(sessions.take()!.id, second.id)
  })

  it("use the cluster's time once a node has reported it, regardless of the local clock", () => {
    let wallMs = 1_700_000_000_000
    const sessions = new Sessions(() => wallMs)
    assert.equal(sessions.time.isUnsure, true)
    sessions.time.set(wallMs + 60 * minute)
    const createdMs = sessions.take()!.id.readUIntBE(0, 6)
    assert.ok(Math.abs(createdMs - wallMs - 60 * minute) < minute)
    assert.equal(sessions.time.isUnsure, false)
    // Either the clock was changed or the machine slept. Only a node can tell which.
    wallMs += 10 * minute
    assert.equal(sessions.time.isUnsure, true)
    sessions.time.set(0)
    assert.deepEqual([sessions.time.isUnsure, sessions.time.now()], [false, wallMs])
  })

  it("query a node's time again sooner if it was not known, but not for each write", t => {
    let nowMs = 0
    t.mock.method(performance, 'now', () => nowMs)
    const { time } = new Sessions(() => nowMs)
    const isOutdatedAfter = (clusterMs: number, ms: number) => {
      time.set(clusterMs)
      nowMs += ms
      return time.isOutdated
    }
    assert.deepEqual(
      [isOutdatedAfter(0, 1), isOutdatedAfter(0, 100), isOutdatedAfter(minute, 100)],
      [false, true, false],
    )
  })

  it('have a limit, and free capacity when one finishes', () => {
    const sessions = new Sessions(Date.now, 2)
    const hanging: SequenceNumber[] = []
    for (;;) {
      const ticket = sessions.take()
      if (ticket === null) break
      hanging.push(ticket)
    }
    assert.equal(hanging.length, 2_000)
    hanging[0]!.settle()
    assert.equal(sessions.take(), null)
    for (const ticket of hanging.slice(1, 1_000)) ticket.settle()
    assert.notEqual(sessions.take(), null)
  })

  it('stay few under a steady load that exceeds the in-flight limit of one session', () => {
    const sessions = new Sessions()
    const inFlight: SequenceNumber[] = []
    const ids = new Set<Buffer>()
    for (let write = 0; write < 50_000; write++) {
      inFlight.push(sessions.take()!)
      ids.add(inFlight.at(-1)!.id)
      if (inFlight.length > 1_500) inFlight.shift()!.settle()
    }
    assert.ok(ids.size <= 4, `${ids.size} sessions`)
  })

  it('never have a watermark that passes an unsettled sequence or lags behind', () => {
    fc.assert(
      fc.property(fc.array(fc.nat(3), { maxLength: 200 }), steps => {
        const sessions = new Sessions()
        const open: SequenceNumber[] = []
        for (const step of steps) {
          if (step === 0 || open.length === 0) open.push(sessions.take()!)
          else open.splice(step % open.length, 1)[0]!.settle()
          for (const ticket of open) {
            const oldest = Math.min(
              ...open.filter(other => other.id.equals(ticket.id)).map(each => each.sequence),
            )
            assert.equal(ticket.ackedBelow(), oldest)
          }
        }
      }),
    )
  })
})
