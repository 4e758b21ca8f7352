import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Prng } from '../../../src/base/lib/prng.ts'
import { commands } from '../../../src/core/commands/table.ts'
import { LookAhead, lookAheadLimits, ShardFinder } from '../../../src/wire/shared/look-ahead.ts'
import { fixedSharding } from '../../support/fixed-sharding.ts'
import { someStatus } from '../grpc/fake-service.ts'

interface Request {
  readonly number: number
  readonly shard: number | null
}

function open(shards: readonly (number | null)[] = []) {
  const started: Request[] = []
  const sent: Request[] = []
  let slots = 0
  const backlog = new LookAhead<Request, number>({
    shardOf({ number, shard }) {
      const barriers = sent.slice(0, number).filter(each => each.shard === null)
      assert.ok(barriers.every(each => started.includes(each)))
      return shard
    },
    newSlot: () => slots++,
  })
  const push = (shard: number | null, bytes = 100) => {
    sent.push({ number: sent.length, shard })
    backlog.push(sent.at(-1)!, bytes)
  }
  const take = (costMs = 0.01) => {
    const { request } = backlog.next!
    assert.equal(backlog.take(costMs), request.number)
    started.push(request)
  }
  const takeAll = (costMs?: number) => {
    while (backlog.length > 0) take(costMs)
    return started.map(({ shard }) => shard ?? '|').join('')
  }
  for (const shard of shards) push(shard)
  return { backlog, sent, started, push, take, takeAll }
}

const alternating = (count: number) => Array.from({ length: count }, (_, i) => i % 2)

describe('the look-ahead', () => {
  it('starts the requests of a shard together, up to a barrier', () => {
    const [zeros, ones] = ['0'.repeat(20), '1'.repeat(20)]
    const { takeAll } = open([...alternating(40), null, ...alternating(40)])
    assert.equal(takeAll(), `${zeros}${ones}|${zeros}${ones}`)
  })

  it('leaves a short pipeline in its order', () => {
    assert.equal(open(alternating(6)).takeAll(), '010101')
  })

  it('ends a group at its cost limit, and continues with the oldest request', () => {
    assert.equal(open(alternating(40)).takeAll(lookAheadLimits.groupMsMax / 2), '0011'.repeat(10))
  })

  it("ends a group at its client's share", () => {
    const { backlog } = open(alternating(40))
    backlog.take(0.1, 0.2)
    assert.equal(backlog.isInGroup, true)
    backlog.take(0.1, 0.2)
    assert.equal(backlog.isInGroup, false)
  })

  it('wants more input only while it is small and no barrier waits', () => {
    const { requestsMax, requestBytesMax, bytesMax } = lookAheadLimits
    assert.equal(open(alternating(requestsMax - 1)).backlog.wantsMore, true)
    assert.equal(open(alternating(requestsMax)).backlog.wantsMore, false)
    assert.equal(open([0, null, 1]).backlog.wantsMore, false)
    const [large, many] = [open(), open()]
    large.push(0, requestBytesMax)
    for (let bytes = 0; bytes < bytesMax; bytes += 8_192) many.push(0, 8_192)
    assert.deepEqual([large.backlog.wantsMore, many.backlog.wantsMore], [false, false])
  })

  it('keeps the order of each shard, of barriers and of slots, and stops after a prefix of its input', () => {
    let passes = 0
    for (let seed = 1; seed <= 200; seed++) {
      const random = new Prng(seed)
      const { backlog, sent, started, push, take, takeAll } = open()
      for (let step = random.below(40); step > 0; step--) {
        for (let i = random.below(30); i > 0; i--) push(random.below(60) === 0 ? null : random.below(5))
        if (random.below(2) === 0) void backlog.wantsMore
        for (let i = random.below(25); i > 0 && backlog.length > 0; i--) take(random.next() / 2)
        if (random.below(4) === 0) backlog.endGroup()
      }
      const isStopped = seed % 2 === 0
      const count = isStopped ? Math.max(0, ...started.map(({ number }) => number + 1)) : sent.length
      if (isStopped) assert.equal(backlog.dropUnpassed(), 100 * (sent.length - count))
      takeAll()
      assert.deepEqual(
        started.toSorted((a, b) => a.number - b.number),
        sent.slice(0, count),
      )
      for (const [i, first] of started.entries())
        for (const second of started.slice(i + 1)) {
          if (second.number > first.number) continue
          passes++
          assert.ok(
            first.shard !== null && second.shard !== null && first.shard !== second.shard,
            `seed ${seed}`,
          )
        }
    }
    assert.ok(passes > 1_000)
  })
})

describe('the shard of a call', () => {
  const finder = new ShardFinder({ sharding: fixedSharding(someStatus.shardCount) })
  const shardOf = (line: string) => {
    const [name, ...args] = line.split(' ')
    return finder.ofCall(
      commands.get(name!),
      args[0] === undefined ? undefined : Buffer.from(args[0]),
      args.length,
    )
  }

  it('is known for a command on one key', () => {
    assert.deepEqual(['SET a 1', 'GET b', 'DEL a', 'HSET {b}x f v'].map(shardOf), [1, 0, 1, 0])
  })

  it('is unknown for any other command', () => {
    const lines = [
      'DEL a b',
      'RENAME a b',
      'KEYS *',
      'PUBLISH a m',
      'SPUBLISH a m',
      'BLPOP a 0',
      'EVAL x 1 a',
      'GET',
      'NONE a',
    ]
    for (const line of lines) assert.equal(shardOf(line), null, line)
  })

  it('is unknown until the node has joined', () => {
    assert.equal(new ShardFinder({ sharding: fixedSharding(0) }).ofKey(Buffer.from('a')), null)
  })
})
