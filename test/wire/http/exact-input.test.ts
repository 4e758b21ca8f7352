/** What a client sends is stored exactly, or rejected with the cause. */
import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import { brotliCompressSync, deflateSync, gzipSync } from 'node:zlib'
import fc from 'fast-check'
import { numberText, parseJson } from '../../../src/base/api/json/parse.ts'
import { runToEnd } from '../../../src/base/lib/pausable.ts'
import { commandLimits } from '../../../src/core/keyspace/limits.ts'
import { parsingJson } from '../../../src/wire/http/long-json.ts'
import { Query } from '../../../src/wire/http/query.ts'
import { scaleLimits } from '../../support/scale.ts'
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
      for (const each of [gzipSync(`\ufeff${body}`), members])
        assert.equal(await stored(each, gzip), 'Müller')
    })

    it(`is rejected with the cause in ${path}`, async () => {
      const body = bodyOf('"Müller"')
      const cases = [
        [Buffer.from(body, 'latin1'), {}, /not UTF-8/],
        [bodyOf('"\\ud800"'), {}, /word 3 has an unpaired surrogate/],
        [gzipSync(body), {}, /with Content-Encoding if it is compressed/],
        [gzipSync(body).subarray(0, 20), gzip, /gzip: unexpected end/],
        [body, gzip, /gzip: incorrect header/],
        [Buffer.from(body, 'utf16le'), {}, /UTF-16 without a byte order mark/],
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

  it('is rejected if it expands beyond a limit', async t => {
    scaleLimits(t, commandLimits, { argumentsMax: 50_000 })
    const bomb = Buffer.concat(Array(49).fill(gzipSync(Buffer.alloc(2 ** 20, ' '))))
    assert.equal((await server.call('POST', '/command', gzip, bomb)).status, 413)
    const count = commandLimits.argumentsMax + 1
    const { text } = await server.call('POST', '/command', {}, `{"command": "DEL${' a'.repeat(count)}"}`)
    assert.match(text, new RegExp(`number of arguments ${count}`))
  })
})

describe('a body with Content-Encoding', () => {
  let server: HttpHarness
  before(async () => {
    server = await startHttp()
  })
  after(() => server.close())
  const codings = { gzip: gzipSync, 'X-GZIP': gzipSync, deflate: deflateSync, br: brotliCompressSync }
  const put = (coding: string, body: Buffer) =>
    server.call('PUT', '/kv/k', { 'content-encoding': coding }, body)

  for (const [coding, encode] of Object.entries(codings)) {
    it(`is stored decoded for ${coding}`, async () => {
      for (const value of [Buffer.alloc(0), Buffer.of(0xff, 0xfe, 0), Buffer.alloc(100_000, 'ab')]) {
        assert.equal((await put(coding, encode(value))).status, 204)
        assert.deepEqual((await server.call('GET', '/kv/k')).body, value)
      }
    })

    it(`is rejected if it is not exactly ${coding} data`, async () => {
      const whole = encode('some value')
      const calls = server.service.calls.length
      for (const body of [whole.subarray(0, -2), Buffer.concat([whole, Buffer.from('\0more')])])
        assert.equal((await put(coding, body)).status, 400)
      assert.equal(server.service.calls.length, calls)
    })
  }

  it('is rejected if it expands beyond the limit of a value', async () => {
    assert.equal((await put('gzip', gzipSync(Buffer.alloc(8 * 2 ** 20 + 1)))).status, 413)
  })

  it('is rejected on every route if the encoding is unknown', async () => {
    const calls = server.service.calls.length
    for (const [method, path] of [
      ['PUT', '/kv/k'],
      ['PUT', '/streams/s'],
      ['POST', '/streams/s/records'],
      ['POST', '/command'],
      ['POST', '/'],
    ] as const)
      for (const coding of ['zstd', 'utf-8', 'gzip, gzip']) {
        const { status, headers } = await server.call(method, path, { 'content-encoding': coding }, '{}')
        assert.deepEqual([status, headers['accept-encoding']], [415, 'gzip, deflate, br'])
      }
    assert.equal(server.service.calls.length, calls)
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
        const parsed = runToEnd(parsingJson(body, { parse: parseJson })) as unknown[]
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
