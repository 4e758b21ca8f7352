import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import {
  type ChangesResponse,
  readResponse,
  writeResponse,
} from '../../../../src/cluster/node/watch/changes-request.ts'
import { type Change, changeLimits } from '../../../../src/core/keyspace/watch/changes.ts'
import { frameLimits } from '../../../../src/wire/peer/frames.ts'

const change = (key: string, value: Uint8Array | null, number = 0): Change => ({
  index: 9,
  number,
  key,
  kind: 'set',
  type: 'string',
  timeMs: 1_700_000_000_000,
  value,
})
const responseOf = (...changes: Change[]): ChangesResponse => ({ start: 3, end: 9, upTo: 9, changes })

describe('a WATCH.READ response', () => {
  it('round-trips arbitrary bytes in keys and values', () => {
    const all = String.fromCharCode(...Array(256).keys())
    const given = responseOf(
      change(all, Buffer.from(all, 'latin1')),
      change('k', null, 1),
      change('', Buffer.of(), 2),
    )
    assert.deepEqual(readResponse(JSON.parse(JSON.stringify(writeResponse(given)))), given)
  })

  it('fits into a peer message even if the ring is full of keys that JSON would expand', () => {
    const key = '\0'.repeat(1_024)
    const count = Math.ceil(changeLimits.bytesMax / key.length)
    const text = JSON.stringify(
      writeResponse(responseOf(...Array.from({ length: count }, (_, i) => change(key, null, i)))),
    )
    assert.ok(text.length < frameLimits.messageBytesMax, `${text.length} bytes`)
    const short = Array.from({ length: changeLimits.entryChangesMax }, (_, i) =>
      change('\0', Buffer.of(0), i),
    )
    const many = JSON.stringify(writeResponse(responseOf(...short)))
    assert.ok(many.length < frameLimits.messageBytesMax, `${many.length} bytes`)
  })
})
