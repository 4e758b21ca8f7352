import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { heartbeatPath } from '../../../src/wire/peer/addressee.ts'
import { OldReleases, oldCallerError, requireRelease } from '../../../src/wire/peer/old-releases.ts'

describe('a node of an old release', () => {
  it('may send neither frames nor heartbeats', () => {
    for (const path of ['/roundhouse.v1.Peer/Frames', heartbeatPath]) {
      assert.equal(oldCallerError(path, undefined)?.code, 'UNSUPPORTED_RELEASE')
      assert.equal(oldCallerError(path, 'c1/n1'), null)
    }
    assert.equal(oldCallerError('/roundhouse.v1.Peer/Ask', undefined), null)
    assert.throws(() => requireRelease('0.14.0'), { code: 'UNSUPPORTED_RELEASE' })
    requireRelease('0.15.0')
  })

  it('is recognized by its version, is logged once, and is called again after its upgrade', () => {
    const logged: string[] = []
    const releases = new OldReleases({ error: message => void logged.push(message) })
    const isOld = (version?: string) => {
      releases.note('a:1', { nodeId: 'n1', ...(version === undefined ? {} : { version }) })
      return releases.errorAt('a:1') !== null
    }
    assert.deepEqual([undefined, '0.9.0', '0.14.0', '0.14.0'].map(isOld), [true, true, true, true])
    assert.equal(logged.length, 3)
    assert.match(logged[2]!, /^n1 runs release 0\.14\.0, .*: upgrade node by node to 0\.15\.0/)
    assert.equal(releases.errorAt('b:1'), null)
    assert.deepEqual(['0.15.0', '0.16.0', '0.100.1', '1.0.0'].map(isOld), [false, false, false, false])
  })
})
