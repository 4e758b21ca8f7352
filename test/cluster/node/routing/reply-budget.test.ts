import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import {
  ReplyBudget,
  type ReplyTurn,
  replyLimits,
} from '../../../../src/cluster/node/routing/reply-budget.ts'
import type { Reply } from '../../../../src/core/commands/command.ts'
import { ManualClock } from '../../../support/manual-clock.ts'

const mebibyte = 1024 * 1024
const replyOf = (bytes: number): Reply => ({ kind: 'value', value: new Uint8Array(bytes) })

function budgetOf(bytesMax: number) {
  const clock = new ManualClock()
  const budget = new ReplyBudget(clock, bytesMax)
  const readers = { unreadBytes: 0, reviews: 0 }
  budget.setReaders({
    review() {
      readers.reviews++
      return readers.unreadBytes
    },
  })
  const granted: string[] = []
  const releases = new Map<string, () => void>()
  const reserve = (name: string, bytes: number, isForwarded = false) =>
    void budget
      .reserve(bytes, () => isForwarded)
      .then(release => releases.set(name, release) && granted.push(name))
  /** Charges responses that their clients have not read. */
  const leaveUnread = (bytes: number) => {
    readers.unreadBytes += bytes
    budget.charge(bytes)
  }
  const passReviews = async (count: number) => {
    for (let i = 0; i < count; i++) await clock.pass(replyLimits.reviewMs)
  }
  return { clock, budget, readers, granted, releases, reserve, leaveUnread, passReviews }
}

describe('the budget of replies', () => {
  it('exceeds its limit only for the read that the responses of a pipeline wait for, and then at once', async () => {
    const { clock, budget, passReviews } = budgetOf(6 * mebibyte)
    budget.charge(6 * mebibyte)
    const granted: number[] = []
    const turns = [0, 1, 2].map(i => {
      const turn: ReplyTurn = { heldUpBytes: null, onHeldUp: null }
      void budget.reserve(mebibyte, () => false, turn).then(release => granted.push(i) && release())
      return turn
    })
    await passReviews(4)
    assert.deepEqual(granted, [])
    for (const [i, heldUpBytes] of [
      [2, 6 * mebibyte],
      [1, 0],
    ] as const) {
      turns[i]!.heldUpBytes = heldUpBytes
      turns[i]!.onHeldUp!()
    }
    await clock.pass(0)
    assert.deepEqual(granted, [2])
    await passReviews(4)
    assert.deepEqual(granted, [2, 1])
  })

  it('keeps the large replies of one turn that fit, any small one, and one of any size if it is alone', async () => {
    const { clock, budget } = budgetOf(6 * mebibyte)
    const value = new Uint8Array(2 * mebibyte)
    const list: Reply = { kind: 'list', items: [{ key: value, value }] }
    const nested: Reply = { kind: 'nested', value: { kind: 'array', items: [{ kind: 'bulk', value }] } }
    const isDropped = (reply: Reply) => budget.excessOf(reply) > 0
    const replies = [replyOf(3 * mebibyte), list, nested, replyOf(mebibyte), replyOf(100)]
    assert.deepEqual(replies.map(isDropped), [false, true, true, false, false])
    await clock.pass(1)
    assert.equal(isDropped(replyOf(9 * mebibyte)), false)
  })

  it('counts the reply of a write, which it keeps although it does not fit', async () => {
    const { clock, budget } = budgetOf(4 * mebibyte)
    for (let i = 0; i < 2; i++) budget.keep(replyOf(3 * mebibyte))
    assert.deepEqual([budget.hasWaiting, budget.excessOf(replyOf(mebibyte))], [false, mebibyte])
    await clock.pass(1)
    assert.equal(budget.excessOf(replyOf(mebibyte)), 0)
  })

  it('grants the oldest reservations first as responses leave', async () => {
    const { clock, granted, reserve, leaveUnread } = budgetOf(8 * mebibyte)
    leaveUnread(8 * mebibyte)
    reserve('first', 2 * mebibyte)
    reserve('second', mebibyte)
    reserve('third', 2 * mebibyte)
    leaveUnread(-5 * mebibyte)
    await clock.pass(1)
    assert.deepEqual(granted, ['first', 'second'])
    leaveUnread(-2 * mebibyte)
    await clock.pass(1)
    assert.deepEqual(granted, ['first', 'second', 'third'])
  })

  it('lets smaller replies pass those of clients that do not read, and never exceeds its limit for them', async () => {
    const { budget, readers, granted, reserve, passReviews } = budgetOf(16 * mebibyte)
    for (let i = 0; i < 200; i++) reserve('large', 4 * mebibyte)
    readers.unreadBytes = 12 * mebibyte
    await passReviews(100)
    assert.equal(granted.length, 3)
    assert.equal(budget.excessOf(replyOf(100_000)), 0)
    reserve('smaller', mebibyte)
    await passReviews(1)
    assert.deepEqual(granted.slice(3), ['smaller'])
  })

  for (const isRead of [true, false])
    it(`gives a large reply a turn among smaller ones, which ${isRead ? 'it takes' : 'ends if nothing leaves'}`, async () => {
      const { clock, budget, granted, reserve, leaveUnread, passReviews } = budgetOf(8 * mebibyte)
      leaveUnread(4 * mebibyte)
      reserve('large', 3 * mebibyte)
      let passed = 0
      for (; passed < 100 && budget.excessOf(replyOf(mebibyte)) === 0; passed++) await clock.pass(1)
      assert.equal(passed, 8)
      reserve('smaller', mebibyte)
      if (isRead) leaveUnread(-2 * mebibyte)
      await passReviews(2)
      assert.deepEqual(granted, isRead ? ['large', 'smaller'] : ['smaller'])
    })

  it('starts the oldest reads if what fills it waits for them and not for a reader', async () => {
    const { budget, granted, reserve, passReviews } = budgetOf(8 * mebibyte)
    budget.charge(8 * mebibyte)
    for (const name of ['first', 'second']) reserve(name, mebibyte)
    await passReviews(1)
    assert.deepEqual(granted, ['first'])
  })

  for (const isForwarded of [false, true])
    it(`waits for a slow read ${isForwarded ? 'at another node' : 'in a thread'}, and for the encoding of its reply`, async () => {
      const { budget, granted, releases, reserve, passReviews } = budgetOf(8 * mebibyte)
      for (const name of ['first', 'second']) reserve(name, 7 * mebibyte, isForwarded)
      await passReviews(20)
      budget.charge(7 * mebibyte)
      budget.noteEncoding(7 * mebibyte)
      releases.get('first')!()
      await passReviews(20)
      assert.deepEqual(granted, ['first'])
      budget.noteEncoding(-7 * mebibyte)
      budget.charge(-7 * mebibyte)
      await passReviews(1)
      assert.deepEqual(granted, ['first', 'second'])
    })

  it('serves the reads of another node, one at a time, while its own wait for that node', async () => {
    const { granted, reserve, passReviews } = budgetOf(8 * mebibyte)
    for (const name of ['own 1', 'own 2']) reserve(name, 7 * mebibyte, true)
    for (const name of ['other 1', 'other 2']) reserve(name, 7 * mebibyte)
    await passReviews(20)
    assert.deepEqual(granted, ['own 1', 'other 1'])
  })

  it('reviews the readers only while memory is short', async () => {
    const { readers, leaveUnread, passReviews } = budgetOf(8 * mebibyte)
    leaveUnread(8 * mebibyte)
    await passReviews(3)
    assert.equal(readers.reviews, 0)
    leaveUnread(1)
    await passReviews(3)
    leaveUnread(-1)
    await passReviews(3)
    assert.equal(readers.reviews, 4)
  })
})
