/** What a client sends is stored exactly, or rejected with the cause. */
import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import { deflateSync, gzipSync } from 'node:zlib'
import fc from 'fast-check'
import { runToEnd } from '../../../src/base/lib/pausable.ts'
import { commandLimits } from '../../../src/core/keyspace/limits.ts'
import { numberText, parseKeepingDigits } from '../../../src/wire/http/json-numbers.ts'
import { parsingJson } from '../../../src/wire/http/long-json.ts'
import { Query } from '../../../src/wire/http/query.ts'
import { type HttpHarness, startHttp } from './harness.ts'

describe('the body of a command', () => {
  let server: HttpHarness
  before(async () => {
    server = await startHttp()
  })
  after(() => server.close())

  const bodies = {
    '/command': (word: string) => `{"command": ["SET", "k", ${word}]}`,
    '/atomic': (word: string) => `{"operations": [["SET", "k", ${word}]]}`,
  }
  const gzip = { 'content-encoding': 'gzip' }

  for (const [path, bodyOf] of Object.entries(bodies)) {
    const stored = async (body: string | Buffer, headers = {}) => {
      await server.call('DELETE', '/kv/k')
      const { status, text } = await server.call('POST', path, headers, body)
      assert.equal(status, 200, text)
      return (await server.call('GET', '/kv/k')).text
    }

    it(`keeps the digits of numbers in ${path}`, async () => {
      const exact = [
        '1234567890123456789',
        '-9007199254740993',
        '19.90',
        '0.1234567890123456789',
        '1e400',
        '1e-400',
        '7',
      ]
      for (const number of exact) assert.equal(await stored(bodyOf(number)), number)
      assert.deepEqual([await stored(bodyOf('60.0')), await stored(bodyOf('1e3'))], ['60', '1000'])
    })

    it(`can have a byte order mark or be compressed in ${path}`, async () => {
      const body = bodyOf('"Müller"')
      const utf16 = Buffer.from(`\ufeff${body}`, 'utf16le')
      for (const each of [`\ufeff${body}`, utf16, Buffer.from(utf16).swap16()])
        assert.equal(await stored(each), 'Müller')
      const members = Buffer.concat([gzipSync(body.slice(0, -1)), gzipSync('}')])
      for (const each of [gzipSync(`\ufeff${body}`), members, body])
        assert.equal(await stored(each, gzip), 'Müller')
    })

    it(`is rejected with the cause in ${path}`, async () => {
      const body = bodyOf('"Müller"')
      const cases = [
        [Buffer.from(body, 'latin1'), {}, /not UTF-8/],
        [bodyOf('"\\ud800"'), {}, /word 3 has an unpaired surrogate/],
        [gzipSync(body), {}, /Content-Encoding: gzip/],
        [gzipSync(body).subarray(0, 20), gzip, /gzip: unexpected end/],
        [deflateSync(body), { 'content-encoding': 'deflate' }, /deflate.*gzip or none/],
      ] as const
      const calls = server.service.calls.length
      for (const [given, headers, cause] of cases) {
        const { status, text } = await server.call('POST', path, headers, given)
        assert.equal(status, 400)
        assert.match(text, cause)
      }
      assert.equal(server.service.calls.length, calls)
    })
  }

  it('cannot have a number as the headers of a record', async () => {
    const body = '{"operations": [{"stream": "s", "value": "v", "headers": 1.50}]}'
    const { status, text } = await server.call('POST', '/atomic', {}, body)
    assert.equal(status, 400)
    assert.match(text, /headers are not an object/)
  })

  it('is rejected if it expands beyond a limit', async () => {
    const bomb = Buffer.concat(Array(49).fill(gzipSync(Buffer.alloc(2 ** 20, ' '))))
    assert.equal((await server.call('POST', '/command', gzip, bomb)).status, 413)
    const count = commandLimits.argumentsMax + 1
    const { text } = await server.call('POST', '/command', {}, `{"command": "DEL${' a'.repeat(count)}"}`)
    assert.match(text, new RegExp(`number of arguments ${count}`))
  })

  it('is stored as it is by PUT, also if it is compressed', async () => {
    const body = gzipSync('value')
    await server.call('PUT', '/kv/k', gzip, body)
    assert.deepEqual((await server.call('GET', '/kv/k')).body, body)
  })
})

describe('a JSON number', () => {
  it('keeps its value among strings that look like numbers, in a body of any length', () => {
    const number = fc.stringMatching(/^-?(0|[1-9]\d{0,24})(\.\d{0,8}[1-9])?$/).filter(text => text !== '-0')
    const item = fc.oneof(
      number,
      fc.stringMatching(/^[\d.e"\\]*$/).map(text => JSON.stringify(text)),
    )
    fc.assert(
      fc.property(fc.array(item), fc.constantFrom(0, 6_000, 20_000), (items, spaces) => {
        const body = Buffer.from(`[${items.join(`${' '.repeat(spaces)},`)}]`)
        const parsed = runToEnd(parsingJson(body, { parse: parseKeepingDigits })) as unknown[]
        assert.deepEqual(
          parsed.map(each => numberText(each) ?? JSON.stringify(each)),
          items,
        )
      }),
      { seed: 1 },
    )
  })
})

describe('a query', () => {
  it('returns any bytes, escaped or not', () => {
    fc.assert(
      fc.property(fc.array(fc.tuple(fc.nat(255), fc.boolean())), bytes => {
        const text = bytes
          .map(([byte, isRaw]) =>
            isRaw && byte > 127 ? String.fromCharCode(byte) : `%${Buffer.of(byte).toString('hex')}`,
          )
          .join('')
        const query = new Query(`a=1&k%65y=${text}&keys`)
        const value = Buffer.from(bytes.map(([byte]) => byte))
        assert.deepEqual(query.bytesOf('key'), [value])
        assert.equal(query.isText('key'), Buffer.from(query.get('key')!).equals(value))
      }),
      { seed: 1 },
    )
    assert.deepEqual(new Query('key=a+b=%2B&key').bytesOf('key').map(String), ['a b=+', ''])
  })
})
