import assert from 'node:assert/strict'
import { it } from 'node:test'
import type { Change } from '../../../src/core/keyspace/watch/changes.ts'
import { until } from '../grpc/harness.ts'
import { openEvents } from './events.ts'
import { startHttp } from './harness.ts'

it('sends a long entry to a watch in parts, and no ID passes the entry before its last change', async t => {
  const { service, port, close } = await startHttp()
  const changes = Array.from(
    { length: 1_000 },
    (_, number): Change => ({
      index: number < 300 ? 8 : 9,
      number,
      key: `k${number}`,
      kind: 'set',
      type: 'string',
      timeMs: 1,
      value: null,
    }),
  )
  const { watches } = service
  watches.onNext = () => {
    if (watches.position === 9) return null
    watches.position = 9
    return { kind: 'changes', shard: 0, changes, position: 9 }
  }
  const source = openEvents(port, '/watch?prefix=')
  t.after(() => {
    source.close()
    return close()
  })
  await until('all changes have arrived', () => source.events.length === changes.length)
  const ids = source.events.map(({ id }) => id)
  assert.deepEqual([ids.lastIndexOf('0:7') >= 298, ids.lastIndexOf('0:8'), ids.at(-1)], [true, 998, '0:9'])
})

it('sends the cursor of a watch at once when it is due', async t => {
  const { service, port, close } = await startHttp()
  const { watches } = service
  watches.onNext = () => {
    // The watch moves on at once, so a later keep-alive would have another cursor.
    watches.position += 2
    return watches.position === 9 ? { kind: 'idle', isCursorDue: true } : null
  }
  const reading = new AbortController()
  t.after(() => {
    reading.abort()
    return close()
  })
  const { body } = await fetch(`http://127.0.0.1:${port}/watch?prefix=`, { signal: reading.signal })
  let text = ''
  const read = async () => {
    for await (const chunk of body!) text += Buffer.from(chunk).toString()
  }
  read().catch(() => {})
  await until('the cursor has arrived', () => text.includes('id: 0:9\n'))
})
