import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { isPeerMethod, parsePeerRequest } from '../../../src/cluster/node/peer-methods.ts'

const digest = { group: 3, replica: 9, index: 100 }
const changes = { shard: 1, after: -1, target: { kind: 'prefix', prefix: '' }, bytesMax: 10, waitMs: 0 }

/** Requests as released versions send them. They must stay valid. */
const released: readonly (readonly [string, object])[] = [
  ['cluster', {}],
  ['join', { nodeId: 'n', storeId: 's', peerAddress: 'a:1', clientAddress: 'a:1', zone: '' }],
  ['meta', { command: 'META.RESTORE.FIND', request: {} }],
  ['figures', { after: 0 }],
  ['transfer', { group: 3, to: 'n' }],
  ['snapshot-failed', { group: 3, receiver: 9 }],
  ['verify', { group: 3 }],
  ['digest', digest],
  ['odd', digest],
  ['cut', { step: 'mark' }],
  ['copy-shard', { shard: 1 }],
  ['copy-shard', { shard: 1, index: 7 }],
  ['drop-copy', { id: 'x' }],
  ['STREAM.WAIT', { shard: 1, id: 2, partition: 0, offset: 5, timeoutMs: 20_000 }],
  ['WATCH.READ', changes],
  ['WATCH.THINGS', changes],
  ['KEYS.HEARD', {}],
]

describe('peer methods', () => {
  it('accept the requests of released versions, and fields that a later version adds', () => {
    for (const [name, request] of released) {
      assert.ok(isPeerMethod(name), name)
      assert.deepEqual(parsePeerRequest(name, JSON.stringify({ ...request, later: 1 })), {
        ...request,
        later: 1,
      })
    }
  })

  it('reject a malformed request and name the field', () => {
    for (const body of ['', 'null', '7', '{'])
      assert.throws(() => parsePeerRequest('cluster', body), { code: 'INVALID_ARGUMENT' })
    assert.throws(() => parsePeerRequest('cut', '{"step":"explode"}'), /peer request cut.*"step"/)
    assert.throws(() => parsePeerRequest('digest', '{"group":1,"replica":2}'), /"index"/)
  })

  it('do not include the properties of Object', () => {
    assert.deepEqual(['constructor', '__proto__', 'toString'].filter(isPeerMethod), [])
  })
})
