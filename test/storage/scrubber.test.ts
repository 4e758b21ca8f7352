import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { silentLogger } from '../../src/base/lib/logger.ts'
import { Scrubber, type ScrubberOptions } from '../../src/storage/scrubber.ts'
import { ProcessClock, World } from '../sim/world.ts'
import { Harness, record } from './journal/journal-harness.ts'

/** A journal of replicas 1 and 2 across several segments, fully cached. */
function written(): Harness {
  const harness = new Harness(5, { budgetBytes: 2 ** 30, cacheBytes: 2 ** 30 })
  harness.open()
  harness.settle()
  for (let index = 1; index <= 20; index++)
    harness.write(
      record(1, { entries: [harness.entry(index, 1, 2000)], hardState: { term: 1, vote: 0, commit: index } }),
      record(2, { entries: [harness.entry(index, 1, 100)], hardState: { term: 1, vote: 0, commit: index } }),
    )
  return harness
}

/** Checks a replica's entries in steps and returns those that the journal finds corrupt. */
function brokenOf(
  harness: Harness,
  replica: number,
  pieceBytes: number,
): { broken: number[]; bytes: number } {
  const broken: number[] = []
  let bytes = 0
  for (let from: number | null = 0; from !== null; ) {
    const found = harness.journal.check(replica, from, pieceBytes)
    if (found.broken !== null) broken.push(found.broken.index)
    bytes += found.bytes
    assert.ok(found.next === null || found.next > from, 'it goes on')
    from = found.next
  }
  return { broken, bytes }
}

/** Flips a bit in the entry's data on disk. */
function flipEntry(harness: Harness, replica: number, index: number): string {
  const [entry] = harness.journal.entries(replica, index, index + 1, 1)
  for (const name of harness.disk.list('data/journal')) {
    const file = harness.disk.open(`data/journal/${name}`)
    const position = Buffer.from(file.read(0, file.size())).indexOf(entry!.data)
    if (position >= 0) {
      harness.disk.flipBit(`data/journal/${name}`, position + 50, 3)
      return name
    }
  }
  throw new Error('the entry is nowhere')
}

describe('a journal check', () => {
  it('finds nothing in an intact journal, and reads from the disk even what is cached', () => {
    const harness = written()
    for (const pieceBytes of [1, 3000, 2 ** 20]) {
      assert.deepEqual(brokenOf(harness, 1, pieceBytes).broken, [])
      assert.ok(brokenOf(harness, 1, pieceBytes).bytes > 20_000)
    }
    assert.deepEqual(harness.journal.check(9, 0, 1000), { next: null, bytes: 0, broken: null })
  })

  it('finds each corrupt entry of a closed segment, and none of another replica', () => {
    for (const index of [1, 5, 9]) {
      const harness = written()
      flipEntry(harness, 1, index)
      for (const pieceBytes of [1, 3000, 2 ** 20])
        assert.deepEqual(brokenOf(harness, 1, pieceBytes).broken, [index])
      assert.deepEqual(brokenOf(harness, 2, 3000).broken, [])
    }
    const harness = written()
    for (const index of [2, 3, 7]) flipEntry(harness, 2, index)
    assert.deepEqual(brokenOf(harness, 2, 1000).broken, [2, 3, 7])
  })

  it('skips data that is being written', () => {
    const harness = written()
    flipEntry(harness, 1, 20)
    assert.deepEqual(brokenOf(harness, 1, 1000).broken, [])
    harness.start(record(1, { entries: [harness.entry(21, 1, 2000)] }))
    assert.deepEqual(brokenOf(harness, 1, 1000).broken, [])
  })
})

describe('the scrub', () => {
  const create = (more: Partial<ScrubberOptions> = {}) => {
    const world = new World(1)
    const rounds: { atMs: number; bytesPerSecond: number | null }[] = []
    const reported: unknown[] = []
    const journal = {
      replicas: () => [1, 2],
      check: (replica: number, from: number) => ({
        next: from < 3 ? from + 1 : null,
        bytes: 1000,
        broken: replica === 2 && from === 1 ? { index: 7, reason: 'a wrong checksum' } : null,
      }),
    }
    const scrubber = new Scrubber({
      directory: '/nowhere',
      clock: new ProcessClock(world),
      log: silentLogger,
      intervalMs: 3_600_000,
      bytesPerSecond: 1_000,
      isSuspect: false,
      replicas: () => [1, 2],
      journal,
      onBrokenState: (replica, reason) => reported.push(['state', replica, reason]),
      onBrokenEntry: (replica, index, reason) => reported.push(['entry', replica, index, reason]),
      onReaderGone: () => reported.push(['reader gone']),
      scrub: async ({ bytesPerSecond = null, onFinding, replicas }) => {
        rounds.push({ atMs: world.nowMs, bytesPerSecond })
        const findings = replicas.map(replica => ({ replica, failure: replica === 1 ? 'rows' : null }))
        for (const finding of findings) onFinding?.(finding)
        return findings
      },
      ...more,
    })
    const run = async (ms: number) => {
      // Work that was started outside an event has no timer yet.
      await new Promise(resolve => setImmediate(resolve))
      return world.run(world.nowMs + ms)
    }
    return { scrubber, rounds, reported, run, world }
  }

  it('runs at once and at full speed after an unclean stop, and then once per interval at its rate', async () => {
    const { scrubber, rounds, run } = create({ isSuspect: true })
    scrubber.start()
    await run(2.5 * 3_600_000)
    assert.equal(rounds.length, 3)
    assert.deepEqual(
      rounds.map(({ bytesPerSecond }) => bytesPerSecond),
      [null, 1_000, 1_000],
    )
    assert.equal(rounds[0]!.atMs, 0)
    // Each round includes eight steps of 1,000 bytes at 1,000 bytes per second.
    assert.ok(Math.abs(rounds[1]!.atMs - 3_608_000) < 1_000)
    await scrubber.close()
  })

  it('waits one interval after a clean stop, and forever if no interval is set', async () => {
    const { scrubber, rounds, run } = create()
    scrubber.start()
    await run(3_599_000)
    assert.equal(rounds.length, 0)
    await run(2_000)
    assert.equal(rounds.length, 1)
    await scrubber.close()
    const never = create({ intervalMs: 0 })
    never.scrubber.start()
    await never.run(1e9)
    assert.equal(never.rounds.length, 0)
  })

  it('reports its findings and clears the stale readers of its child process', async () => {
    const { scrubber, reported, run } = create({ isSuspect: true })
    scrubber.start()
    await run(60_000)
    assert.deepEqual(reported, [
      ['state', 1, 'scrub: rows'],
      ['reader gone'],
      ['entry', 2, 7, 'scrub: a wrong checksum'],
    ])
    assert.deepEqual(scrubber.counters, { rounds: 1, statesRead: 2, entriesBroken: 1, statesBroken: 1 })
    await scrubber.close()
  })

  it('stops in mid-round when it is closed', async () => {
    const { scrubber, reported, run } = create({ isSuspect: true })
    scrubber.start()
    await run(2_000)
    await scrubber.close()
    await run(60_000)
    assert.equal(scrubber.counters.rounds, 0)
    assert.ok(reported.length <= 3)
  })

  it('reports a failed round, and retries it at growing intervals until one succeeds', async () => {
    let attempts = 0
    const { scrubber, run } = create({
      isSuspect: true,
      scrub: () => (++attempts > 3 ? Promise.resolve([]) : Promise.reject(new Error('no memory'))),
    })
    scrubber.start()
    await run(5 * 60_000)
    assert.deepEqual([attempts, scrubber.failure], [3, 'cannot check its data for corruption: no memory'])
    await run(5 * 60_000)
    assert.deepEqual([attempts, scrubber.failure], [4, null])
    await scrubber.close()
  })
})
