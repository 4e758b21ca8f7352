import assert from 'node:assert/strict'
import { after, describe, it } from 'node:test'
import fc from 'fast-check'
import { isError } from '../../../src/base/errors.ts'
import { preconditionsOf } from '../../../src/wire/http/preconditions.ts'
import { startHttp } from './harness.ts'

const h = await startHttp()
after(() => h.close())

describe('preconditions on a key', () => {
  /** `TAG` stands for the key's ETag. The statuses are those of PUT, DELETE and GET, with the key and without it. */
  const cases: [match: string | null, noneMatch: string | null, existing: number[], missing: number[]][] = [
    ['TAG', null, [204, 204, 200], [412, 412, 404]],
    ['"0", "x,y" , TAG', null, [204, 204, 200], [412, 412, 404]],
    ['"99998", "99999"', null, [412, 412, 412], [412, 412, 404]],
    ['W/TAG', null, [412, 412, 412], [412, 412, 404]],
    ['"0"', null, [412, 412, 412], [412, 412, 404]],
    ['*', null, [204, 204, 200], [412, 404, 404]],
    [null, '*', [412, 412, 304], [204, 404, 404]],
    [null, 'TAG', [412, 412, 304], [204, 404, 404]],
    [null, '"99999", W/TAG', [412, 412, 304], [204, 404, 404]],
    [null, '"99999"', [204, 204, 200], [204, 404, 404]],
    ['TAG', 'TAG', [412, 412, 304], [412, 412, 404]],
    ['"99999"', '*', [412, 412, 412], [412, 412, 404]],
    ['*', '"99999"', [204, 204, 200], [412, 412, 404]],
    ['no tag', null, [400, 400, 400], [400, 400, 400]],
  ]
  for (const [match, noneMatch, existing, missing] of cases)
    it(`follow RFC 9110 for If-Match: ${match} and If-None-Match: ${noneMatch}`, async () => {
      for (const exists of [true, false])
        for (const [i, method] of ['PUT', 'DELETE', 'GET'].entries()) {
          const etag = (await h.call('PUT', '/kv/k', {}, 'old')).headers.etag as string
          if (!exists) h.shard.call('DEL', 'k')
          const headers = {
            ...(match === null ? {} : { 'if-match': match.replace('TAG', etag) }),
            ...(noneMatch === null ? {} : { 'if-none-match': noneMatch.replace('TAG', etag) }),
          }
          const calls = h.service.calls.length
          const { status } = await h.call(method, '/kv/k', headers, method === 'PUT' ? 'new' : undefined)
          assert.equal(status, (exists ? existing : missing)[i], `${method}, key exists: ${exists}`)
          assert.ok(h.service.calls.length <= calls + 1, 'the check and the write are one call')
          const written = method === 'PUT' ? 'new' : null
          assert.equal(h.shard.call('GET', 'k'), status === 204 ? written : exists ? 'old' : null)
        }
    })

  it('reject a partial PUT', async () => {
    assert.equal((await h.call('PUT', '/kv/part', { 'content-range': 'bytes 2-3/4' }, 'cd')).status, 400)
    assert.equal(h.shard.call('GET', 'part'), null)
  })
})

describe('preconditions on a route without ETags', () => {
  it('keep a command from running', async () => {
    for (const tags of ['"1"', '*'])
      assert.equal(
        (await h.call('POST', '/command', { 'if-match': tags }, '{"command":"INCR n"}')).status,
        412,
      )
    assert.equal(h.shard.call('GET', 'n'), null)
  })

  it('apply to GET and HEAD', async () => {
    assert.equal((await h.call('HEAD', '/openapi.json', { 'if-none-match': '*' })).status, 304)
    assert.equal((await h.call('GET', '/openapi.json', { 'if-match': '"1"' })).status, 412)
  })

  it('are parsed or rejected, whatever the header holds', () => {
    const header = fc.string({ unit: fc.constantFrom('"', ',', ' ', 'W/', '*', '1', 'x', '\xff') })
    fc.assert(
      fc.property(header, text => {
        try {
          preconditionsOf({ header: () => text })
        } catch (error) {
          assert.ok(isError(error, 'INVALID_ARGUMENT'))
        }
      }),
    )
  })
})
