import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { encodeFrame, openingFlag, pageBytes, sealFlag } from '../../../src/storage/journal/frame.ts'
import { sealAfterMs } from '../../../src/storage/journal/journal-seals.ts'
import type { SimDisk } from '../../support/sim-disk.ts'
import { Harness, record } from './journal-harness.ts'

const hardState = (term: number) => ({ term, vote: 1, commit: 0 })

/** Loses each page in turn, which then has zeroes or its contents on `earlier`. Replica 1 must keep `term`. */
function assertNoSilentLoss(harness: Harness, term: number, earlier?: SimDisk): void {
  for (const path of harness.paths()) {
    const file = harness.disk.open(path)
    const old = earlier?.list('data/journal').some(name => path.endsWith(name)) ? earlier.open(path) : null
    for (let at = 0; at < file.size(); at += pageBytes) {
      const page = Buffer.alloc(Math.min(pageBytes, file.size() - at))
      if (old !== null && at < old.size()) page.set(old.read(at, Math.min(page.length, old.size() - at)))
      if (page.equals(file.read(at, page.length))) continue
      const disk = harness.disk.clone()
      disk.open(path).write(at, page)
      const { damage, recovered } = new Harness(1, harness.options).restart(disk)
      const found = recovered[0]?.hardState.term ?? 0
      assert.ok(found >= term || damage.length > 0, `${path} at ${at}: term ${found} instead of ${term}`)
    }
  }
}

describe('the loss of one page of the journal is harmless or reported', () => {
  for (const pausesMs of [[0], [9], [24], [49], [2_000], [0, 0, 3, 20, 45, 60]])
    it(`for writes older than 50 ms, with pauses of ${pausesMs} ms`, () => {
      const harness = new Harness(pausesMs.length + pausesMs[0]!)
      const { random, clock } = harness
      harness.open()
      const writtenAtMs: number[] = []
      const check = () =>
        assertNoSilentLoss(harness, writtenAtMs.filter(atMs => atMs + sealAfterMs <= clock.now()).length)
      for (let term = 1; term <= 16; term++) {
        const entries = [harness.entry(term, term, random.below(4) === 0 ? random.below(6_000) : 20)]
        harness.write(record(1, { hardState: hardState(term), entries }))
        writtenAtMs.push(clock.now())
        check()
        harness.advance(pausesMs[random.below(pausesMs.length)]!)
        check()
      }
      harness.advance(sealAfterMs)
      check()
    })

  for (const end of ['close', 'crash'] as const)
    it(`right after a ${end === 'close' ? 'clean stop' : 'start'}, wherever the last frame ends`, () => {
      for (const segmentBytes of [pageBytes, 2 * pageBytes])
        for (let bytes = 0; bytes < segmentBytes + 1_024; bytes += 512) {
          const harness = new Harness(bytes, { segmentBytes })
          harness.open()
          harness.write(record(1, { hardState: hardState(1), entries: [harness.entry(1, 1, bytes)] }))
          harness[end]()
          assertNoSilentLoss(harness, 1)
        }
    })

  it('if the page keeps its earlier contents, also at the start of a recycled file', () => {
    const harness = new Harness(1)
    harness.open()
    for (let term = 1; term <= 24; term++) {
      const earlier = harness.disk.clone()
      const entries = [harness.entry(term, term, harness.random.below(9_000))]
      harness.write(record(1, { hardState: hardState(term), entries }))
      harness.journal.compact(1, term, term)
      harness.advance(sealAfterMs)
      assertNoSilentLoss(harness, term, earlier)
    }
  })

  it('once a journal of release 0.9 has been opened, whose seal shares the page of its frames', () => {
    const harness = new Harness(1)
    const segment = { journalId: 1, incarnation: 1, segment: 1, oldestSegment: 1 }
    const first = encodeFrame({ ...segment, position: 0, sequence: 1, flags: openingFlag, previousCrc: 0 }, [
      {
        kind: 'full',
        replica: 1,
        hardState: hardState(7),
        configurationSequence: 0,
        configuration: null,
        snapshotPoint: { index: 0, term: 0 },
        lastIndex: 0,
        lastTerm: 0,
      },
    ])
    const seal = encodeFrame(
      { ...segment, position: first.bytes, sequence: 2, flags: sealFlag, previousCrc: first.crc },
      [],
    )
    harness.disk.makeDirectory('data/journal')
    harness.disk
      .open('data/journal/segment-000001', { create: true })
      .write(0, Buffer.concat([...first.chunks, ...seal.chunks]))
    assert.deepEqual(harness.open().damage, [])
    assertNoSilentLoss(harness, 7)
  })
})

describe('the padding of the journal', () => {
  const costOf = (writes: number, pauseMs: number) => {
    const harness = new Harness(1, { segmentBytes: 64 * pageBytes })
    const { journal } = harness.open()
    harness.advance(pauseMs)
    const before = journal.stats()
    for (let term = 1; term <= writes; term++) {
      harness.write(record(1, { hardState: hardState(term) }))
      harness.advance(pauseMs)
    }
    const { frames, bytesWritten } = journal.stats()
    return { syncs: frames - before.frames, bytes: bytesWritten - before.bytesWritten }
  }

  it('costs a busy journal nothing', () => {
    assert.deepEqual(costOf(100, 2), { syncs: 100, bytes: 100 * 512 })
  })

  it('costs an isolated write one page, including its seal', () => {
    assert.deepEqual(costOf(10, 1_000), { syncs: 20, bytes: 10 * pageBytes })
  })
})
