import assert from 'node:assert/strict'
import { it } from 'node:test'
import { parseStartPosition } from '../../../../src/base/api/streams/start-position.ts'

it('the CLI and HTTP differ only in times without a zone', () => {
  const nowMs = Date.parse('2026-11-20T12:00:00Z')
  const both = (text: string) => [true, false].map(isLocal => parseStartPosition(text, nowMs, isLocal))
  const time = { kind: 'time', timestampMs: nowMs - 7_200_000 }
  for (const text of ['2h', '2026-11-20T10:00Z', '2026-11-20 11:00:00.0+01:00'])
    assert.deepEqual(both(text), [time, time], text)
  for (const text of ['', '-1', '9007199254740993', '2026-06-31T00:00:00Z', '2026-11-20T25:00Z'])
    assert.deepEqual(both(text), [null, null], text)
  assert.deepEqual(both('2026-11-20'), [
    { kind: 'time', timestampMs: new Date(2026, 10, 20).getTime() },
    null,
  ])
})
