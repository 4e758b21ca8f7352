import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { clusterEventsMax } from '../../../src/base/api/event-log/cluster-event.ts'
import type { EventQuery } from '../../../src/cluster/node/event-log/ports.ts'
import { readEvents, readIndex } from '../../../src/cluster/node/event-log/read-events.ts'
import { queuesMax, reportsPerEntryMax } from '../../../src/core/metadata/event-log/append.ts'
import type { EventReport } from '../../../src/core/metadata/event-log/rows.ts'
import { MetaShard } from '../../cluster/node/meta-shard.ts'

function open(level = 6) {
  const meta = new MetaShard().found()
  meta.level = level
  const rows = (key: Uint8Array) => meta.row(key)
  const page = (query: Partial<EventQuery> = {}, backlog: EventReport[] = []) =>
    readEvents(rows, backlog, { limit: 2 * clusterEventsMax, ...query }, async () => {})
  return {
    meta,
    rows,
    page,
    times: async (query: Partial<EventQuery> = {}) => (await page(query)).events.map(({ atMs }) => atMs),
    report(...reports: EventReport[]) {
      for (let i = 0; i < reports.length; i += reportsPerEntryMax)
        meta.run('META.EVENTS', { reports: reports.slice(i, i + reportsPerEntryMax) })
    },
  }
}

const event = (kind: EventReport['kind'], atMs: number, more: Partial<EventReport> = {}): EventReport => ({
  kind,
  atMs,
  message: 'm',
  cause: 'c',
  ...more,
})
const many = (count: number, make: (i: number) => EventReport) =>
  Array.from({ length: count }, (_, i) => make(i))

describe('the event log', () => {
  it('stays bounded, and floods push out only their own history', async () => {
    const { meta, report, times } = open()
    const rowCount = () => [...meta.rows.range('', '\u00ff')].length
    const { metadata } = meta
    report(event('node_down', 1, { nodes: ['quiet'] }), event('admin', 2), event('backup', 3))
    const flood = (from: number) => {
      report(...many(6_000, i => event('move', from + i, { key: `move ${from + i}` })))
      report(...many(6_000, i => event('node_up', from + i, { nodes: ['flapping'], key: `up ${from + i}` })))
    }
    flood(10_000)
    const rowsWhenFull = rowCount()
    flood(20_000)
    assert.equal(rowCount(), rowsWhenFull)
    const all = await times()
    assert.equal(all.length, clusterEventsMax)
    assert.deepEqual([...all.slice(0, 3), all.at(-1)], [1, 2, 3, 25_999])
    assert.ok(all[3]! > 20_000)
    assert.equal(meta.metadata, metadata)
  })

  it('forgets the nodes that have been silent longest if there are too many', async () => {
    const { report, rows, times } = open()
    report(...many(queuesMax + 5, i => event('node_up', i, { nodes: [`node${i}`] })))
    assert.equal(readIndex(rows)!.queues.length, queuesMax)
    assert.equal((await times())[0], 5)
  })

  it('ignores a repeated key', async () => {
    const { report, times } = open()
    report(event('admin', 1, { key: 'a' }), event('admin', 2, { key: 'a' }))
    report(event('admin', 1, { key: 'a' }), event('admin', 3, { key: 'b' }))
    assert.deepEqual(await times(), [1, 3])
  })

  it('takes one report of each observed change, in whatever order the reports arrive', async () => {
    const { report, times } = open()
    const seen = (kind: 'node_down' | 'node_up', atMs: number) =>
      event(kind, atMs, { nodes: ['n'], isObserved: true })
    report(seen('node_down', 11), seen('node_down', 10), seen('node_up', 20), seen('node_down', 30))
    report(seen('node_down', 12), seen('node_up', 19), seen('node_up', 21), seen('node_down', 31))
    // Starts are reported by the node itself, and a late observer fills the gap between them.
    report(
      event('node_up', 40, { nodes: ['n'] }),
      event('node_up', 60, { nodes: ['n'] }),
      seen('node_down', 50),
    )
    assert.deepEqual(await times(), [11, 20, 30, 40, 50, 60])
  })

  it('takes one report of a silence from level 13, even if the winners disagree on shards and terms', async () => {
    const silence = (node: string, atMs: number, lead: string) =>
      event('election', atMs, { nodes: [node], key: `election ${node} ${lead}` })
    const reports = [
      event('node_paused', 4_990, { nodes: ['a'] }),
      silence('a', 5_000, '1 7'),
      silence('b', 5_010, '2 3'),
      silence('a', 5_000, '1 9'),
      silence('a', 4_900, '4 4'),
      silence('a', 8_000, '1 11'),
      silence('a', 5_100, '5 3'),
    ]
    const [current, earlier] = [open(13), open(12)]
    for (const { report } of [current, earlier]) report(...reports)
    assert.deepEqual(await current.times(), [4_990, 5_000, 5_010, 8_000])
    assert.equal((await earlier.times()).length, reports.length)
  })

  it('rejects an invalid report', () => {
    const { meta } = open()
    for (const wrong of [{ kind: 'toString' }, { atMs: -1 }, { nodes: [1] }, { cause: 'x'.repeat(301) }])
      assert.throws(() => meta.run('META.EVENTS', { reports: [{ ...event('admin', 1), ...wrong }] }), {
        code: 'INVALID_ARGUMENT',
      })
  })

  it('gets no rows from entries below feature level 6', () => {
    const { meta, rows } = open(5)
    meta.admit('node2')
    const voters = [{ node: 'node2', replica: null }]
    assert.equal(meta.open({ group: 0, replaces: 0, voters, learners: [], cause: 'c' })?.cause, undefined)
    meta.close(0)
    assert.equal(readIndex(rows), undefined)
  })

  it('records a move and a scheduled backup once, even if their commands are repeated', async () => {
    const { meta, page, rows } = open()
    meta.admit('node2', 'node3')
    const to = (node: string) => ({ group: 0, voters: [{ node, replica: null }], learners: [] })
    const first = meta.open({ ...to('node2'), replaces: 0, cause: 'one' })!
    const { id, voters } = meta.open({ ...to('node3'), replaces: first.id, cause: 'two' })!
    const backup = { nodeId: 'node1', startedMs: 1, finishedMs: 2, keys: 3, records: 4, bytes: 5, error: '' }
    for (let i = 0; i < 2; i++) {
      meta.run('META.CLOSE', { group: 0, operation: id, voters, learners: [], index: 9 })
      meta.run('META.BACKUP', { ...backup, directory: `/${'d'.repeat(4_000)}` })
    }
    const [canceled, moved, backedUp, ...rest] = (await page({ after: 2 })).events
    assert.deepEqual(
      [canceled?.message, canceled?.cause],
      ['the move of shard 0 to node2 was canceled', 'two'],
    )
    assert.deepEqual([moved?.message, moved?.cause], ['shard 0 moved from node1 to node3 in 0ms', 'two'])
    assert.deepEqual([backedUp?.kind, backedUp?.message.length, rest], ['backup', 300, []])
    assert.equal(readIndex(rows)?.backupMs, backedUp?.atMs)
  })
})

describe('a query of the event log', () => {
  const { report, page, times } = open()
  report(
    event('move', 30, { shard: 0, nodes: ['a', 'b'] }),
    event('admin', 10, { key: 'recorded' }),
    event('move', 40, { shard: 1, nodes: ['a'] }),
    event('node_down', 20, { nodes: ['b'] }),
  )

  it('filters before it applies the limit', async () => {
    assert.deepEqual(await times({ sinceMs: 20, untilMs: 30 }), [20, 30])
    assert.deepEqual(await times({ kinds: ['admin', 'node_down'] }), [10, 20])
    assert.deepEqual(await times({ node: 'b' }), [20, 30])
    assert.deepEqual(await times({ shard: 0, limit: 1 }), [30])
    assert.deepEqual(await times({ isVisible: ({ kind }) => kind !== 'move', limit: 1 }), [20])
    assert.equal((await page({ limit: 1 })).omitted, 3)
  })

  it('returns each event once to a reader that follows the cursor, also one that was recorded late', async () => {
    const first = await page({ after: 0, limit: 3 })
    assert.deepEqual(await times({ after: 0, limit: 3 }), [10, 30, 40])
    assert.deepEqual(await times({ after: first.cursor }), [20])
    assert.equal((await page({ after: 99 })).cursor, 99)
  })

  it('adds the events that only this node has', async () => {
    const backlog = [event('admin', 10, { key: 'recorded' }), event('admin', 15, { key: 'waiting' })]
    const { events } = await page({ kinds: ['admin'] }, backlog)
    assert.deepEqual(
      events.map(({ id }) => id),
      [2, null],
    )
  })
})
