import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { commandLimits } from '../../../src/core/keyspace/limits.ts'
import { ProtocolError, RespParser, respLimits } from '../../../src/wire/resp/parser.ts'

/** Parses the commands in `bytes`, fed in chunks that end at `splitPoints`. */
function parse(bytes: Buffer, splitPoints: readonly number[] = []): (string[] | string)[] {
  const commands: (string[] | string)[] = []
  const parser = new RespParser({
    command: (name, args) => commands.push([name, ...args.map(word => word.toString('latin1'))]),
    skipped: error => commands.push(error.message),
  })
  let from = 0
  for (const splitAt of [...splitPoints.map(each => each % (bytes.length + 1)), bytes.length].sort(
    (a, b) => a - b,
  )) {
    if (splitAt > from) parser.push(bytes.subarray(from, splitAt))
    from = splitAt
  }
  assert.equal(parser.held, 0)
  return commands
}

const encode = (words: readonly Uint8Array[]) =>
  Buffer.concat([
    Buffer.from(`*${words.length}\r\n`),
    ...words.flatMap(word => [Buffer.from(`$${word.byteLength}\r\n`), word, Buffer.from('\r\n')]),
  ])

describe('commands of a Redis client', () => {
  it('are the same however their bytes are split', () => {
    const words = fc.array(fc.uint8Array({ maxLength: 40 }), { minLength: 1, maxLength: 5 })
    const splitPoints = fc.array(fc.nat(), { maxLength: 12 })
    fc.assert(
      fc.property(fc.array(words, { maxLength: 4 }), splitPoints, (commands, truncated) => {
        const expected = commands.map(each => each.map(word => Buffer.from(word).toString('latin1')))
        assert.deepEqual(parse(Buffer.concat(commands.map(encode)), truncated), expected)
      }),
      { numRuns: 300 },
    )
  })

  it('may be inline, with the quoting rules of redis-cli', () => {
    assert.deepEqual(parse(Buffer.from('SET k "a \\x41\\n\\"b"\r\n\r\n  get \'it\\\'s\'  \n')), [
      ['SET', 'k', 'a A\n"b'],
      ['get', "it's"],
    ])
  })

  it('are the same inline, whichever part of a word is quoted', () => {
    const plain = fc.stringMatching(/^[a-z0-9\\:\x80-\xff]{0,4}$/)
    const word = fc
      .tuple(plain, fc.option(fc.uint8Array({ maxLength: 4 })), fc.constantFrom(' ', '\t ', '\0'))
      .filter(([start, rest]) => start !== '' || rest !== null)
    const quoted = (bytes: Uint8Array) => `"${Buffer.from(bytes).toString('hex').replace(/../g, '\\x$&')}"`
    fc.assert(
      fc.property(fc.array(word, { minLength: 1, maxLength: 5 }), words => {
        const line = words.map(([start, rest, space]) => start + (rest === null ? '' : quoted(rest)) + space)
        const expected = words.map(([start, rest]) => start + Buffer.from(rest ?? []).toString('latin1'))
        assert.deepEqual(parse(Buffer.from(`${line.join('')}\r\n`, 'latin1')), [expected])
      }),
      { numRuns: 300 },
    )
    for (const line of ['GET "a"b\n', 'GET a"b\n', "GET 'a''b'\n"])
      assert.throws(() => parse(Buffer.from(line)), ProtocolError)
  })

  it('discard an oversized argument, and parsing continues after it', () => {
    const large = Buffer.alloc(respLimits.bulkBytesMax + 1, 120)
    const bytes = Buffer.concat([encode([Buffer.from('SET'), large]), encode([Buffer.from('PING')])])
    assert.deepEqual(parse(bytes, [100_000, 5_000_000]), [
      'ERR an argument is too large: at most 8388608 bytes are accepted',
      ['PING'],
    ])
  })

  it('discard a command with too many arguments or bytes as it arrives, and name the limit', () => {
    const count = commandLimits.argumentsMax + 2
    const value = encode([Buffer.alloc(respLimits.bulkBytesMax)]).subarray('*1\r\n'.length)
    const results: unknown[] = []
    const parser = new RespParser({
      command: (_, args) => results.push(1 + args.length),
      skipped: error => results.push(error.message),
    })
    parser.push(Buffer.from(`*${count}\r\n${'$0\r\n\r\n'.repeat(count)}*10\r\n`))
    for (let i = 0; i < 9; i++) parser.push(value)
    assert.equal(parser.incompleteBytes, 0)
    parser.push(Buffer.from('$0\r\n\r\nPING\r\n'))
    assert.deepEqual(results, [
      'ERR invalid number of arguments 1048577: expected at most 1048576',
      'ERR command too large: 75497472 bytes, the limit is 68157440',
      1,
    ])
  })

  it('end at input that is not RESP', () => {
    for (const text of [
      '*x\r\n',
      '*9999999999\r\n',
      '*1\r\nGET\r\n',
      '*1\r\n$-3\r\n',
      '*1\r\n$2000000000\r\n',
      'GET "k\r\n',
      'GET "k"x\r\n',
    ])
      assert.throws(() => parse(Buffer.from(text)), ProtocolError, text)
    assert.throws(() => parse(Buffer.alloc(respLimits.lineBytesMax + 2, 97)), ProtocolError)
  })

  it('may be arbitrary bytes, which the parser rejects or waits on', () => {
    const piece = fc.oneof(
      fc.constantFrom('*1\r\n', '$3\r\n', 'GET', '\r\n', '"', '*-1\r\n', '$0\r\n'),
      fc.string({ maxLength: 5 }),
    )
    fc.assert(
      fc.property(fc.array(piece, { maxLength: 20 }), pieces => {
        const parser = new RespParser({ command() {}, skipped() {} })
        try {
          for (const each of pieces) parser.push(Buffer.from(each))
        } catch (error) {
          assert.ok(error instanceof ProtocolError)
        }
      }),
      { numRuns: 500 },
    )
  })
})
