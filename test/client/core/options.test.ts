import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { commands } from '../../../src/client/commands/table.ts'
import { connect } from '../../../src/client/entry.ts'
import { assertTimely } from '../../support/elapsed.ts'

/** Calls a command as untyped JavaScript could. */
const words = (name: keyof typeof commands, ...args: unknown[]) =>
  (commands[name].args as (...args: unknown[]) => unknown[])(...args)

describe('options of a command', () => {
  it('are case-insensitive, and accept Redis spellings and units', () => {
    for (const options of [
      [{ nx: true, ex: 10 }],
      [{ NX: true, EX: 10 }],
      ['EX', 10, 'NX'],
      ['nx', 'ex', '10s'],
    ])
      assert.deepEqual(words('set', 'lock', 'me', ...options), ['lock', 'me', 'EX', 10, 'NX'], `${options}`)
    assert.deepEqual(words('set', 'k', 'v', { px: '1.5s' }), ['k', 'v', 'PX', 1_500])
    assert.deepEqual(words('set', 'k', 'v', { ifEqual: 'a' }), words('set', 'k', 'v', { IFEQ: 'a' }))
    assert.deepEqual(words('expire', 'k', '7d', 'NX'), ['k', 604_800, 'NX'])
    assert.deepEqual(words('zrange', 'z', 0, -1, { REV: true }), ['z', 0, -1, 'REV'])
  })

  it('are ignored if they are undefined', () => {
    assert.deepEqual(words('set', 'k', 'v', undefined), ['k', 'v'])
    assert.deepEqual(words('set', 'k', 'v', { ex: undefined, nx: false }), ['k', 'v'])
  })

  it('are rejected by name if they are unknown, with a list of the valid ones', () => {
    const known =
      /^SET: unknown option ttl; the options are ex, px, exAt, pxAt, keepTtl, nx, xx, ifEqual, ifRevision$/
    assert.throws(() => words('set', 'k', 'v', { ttl: 10 }), { name: 'TypeError', message: known })
    for (const [name, args, message] of [
      ['set', ['k', 'v', 10], /^SET: expected an object, got 10; the options are /],
      ['set', ['k', 'v', 'GET'], /unknown option GET;/],
      ['set', ['k', 'v', { nx: 1 }], /^SET: nx: expected true or false, got 1$/],
      ['set', ['k', 'v', { ex: 'soon' }], /such as 90s or 7d, got "soon"/],
      ['zadd', ['z', 1], /^ZADD: expected an object or a Map, got 1$/],
      ['hset', ['h', 'field'], /^HSET: expected an object or a Map, got "field"$/],
      ['hset', ['h', 'a', '1', 'b'], /^HSET: each field needs a value/],
    ] as const)
      assert.throws(() => words(name, ...args), { name: 'TypeError', message }, `${name} ${args}`)
  })

  it('may be alternating fields and values', () =>
    assert.deepEqual(words('hset', 'h', 'a', '1', 'b', '2'), ['h', 'a', '1', 'b', '2']))
})

describe('the argument of connect', () => {
  it('is rejected immediately if it is invalid', async () => {
    for (const [given, message] of [
      ['127.0.0.1:80800', /"127\.0\.0\.1:80800" is not host:port/],
      ['127.0.0.1;8081', /is not host:port/],
      ['256.0.0.1:8081', /is not host:port/],
      [{ host: 'a', prot: 8081 }, /^connect: unknown option prot; the options are addresses, host, port, /],
      [{ host: 'a', addresses: 'b' }, /specify either addresses/],
      [{ host: 'a', port: 'x' }, /is not host:port/],
      [
        { addresses: 'a', retry: { tries: 3 } },
        /^connect: retry: unknown option tries; the options are attempts, /,
      ],
      [{ addresses: 'a', timeout: '6m' }, /^connect: timeout: expected an integer from 1 to 300000/],
    ] as const) {
      const startedMs = performance.now()
      await assert.rejects(connect(given as never), { name: 'TypeError', message })
      assertTimely(performance.now() - startedMs < 1_000, 'the client tried to connect first')
    }
  })

  it('may be a host and a port', async () => {
    await assert.rejects(connect({ host: '127.0.0.1', port: 1, timeout: '50ms' }), {
      code: 'UNREACHABLE',
      message: /127\.0\.0\.1:1: connection refused/,
    })
  })
})
