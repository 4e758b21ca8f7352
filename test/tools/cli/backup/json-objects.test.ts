import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { RoundhouseError } from '../../../../src/base/errors.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { UnreadableText } from '../../../../src/base/lib/saved-text.ts'
import { jsonTextsOf } from '../../../../src/tools/cli/backup/json-objects.ts'

async function* chunksOf(bytes: Buffer, size: number): AsyncGenerator<Buffer> {
  for (let at = 0; at < bytes.length; at += size) yield bytes.subarray(at, at + size)
}

/** Returns the numbering, then the texts. */
async function split(input: string | Buffer, chunkBytes = 7, bytesMax = 1_000): Promise<string[]> {
  const { numbering, texts } = await jsonTextsOf(chunksOf(Buffer.from(input), chunkBytes), bytesMax)
  const found: string[] = [numbering]
  for await (const text of texts) found.push(text)
  return found
}

const objects = [
  { key: 'a}"{', value: 'ends with \\' },
  { key: 'é,]', value: { nested: [{}, [1]] } },
]

describe('a file for import', () => {
  it('gives the same objects in every layout, encoding and chunk size', async () => {
    const layouts = [
      ['line', objects.map(each => JSON.stringify(each)).join('\n')],
      ['object', JSON.stringify(objects)],
      ['object', `\n ${JSON.stringify(objects, null, 2).replaceAll('\n', '\r\n')}\r\n`],
      ['object', objects.map(each => JSON.stringify(each, null, 2)).join('\n')],
      ['object', objects.map(each => JSON.stringify([each])).join('\n[]\n')],
    ]
    for (const [expected, text] of layouts)
      for (const bytes of [
        Buffer.from(text!),
        Buffer.from(`\ufeff${text}`),
        Buffer.from(`\ufeff${text}`, 'utf16le'),
      ])
        for (const chunkBytes of [1, 5, 1_000]) {
          const [numbering, ...texts] = await split(bytes, chunkBytes)
          assert.deepEqual([numbering, texts.map(each => JSON.parse(each))], [expected, objects])
        }
  })

  it('limits the size of an object, not of the array', async () => {
    assert.equal((await split(`[${'{"a":1},'.repeat(50)}{}]`, 7, 10)).length, 52)
    await assert.rejects(split('[{},{"a":"123456789"}]', 7, 10), /object 2 \(it is too large/)
  })

  it('is rejected if it is cut off or holds anything but objects', async () => {
    await assert.rejects(split('[{"a":1},'), /object 2 \(the input ends inside the array/)
    await assert.rejects(split('[{"a":"1}]'), /object 1 \(the input ends inside it/)
    await assert.rejects(split('[["a","1"]]'), /object 1 \(it starts with "\["/)
    await assert.rejects(split('[{}] x'), /object 2 \(it starts with "x"/)
    await assert.rejects(split(Buffer.from('[{"a":"é"}]', 'latin1')), /object 1 is not UTF-8/)
  })

  it('agrees with JSON.parse after random damage, or is rejected with a typed error', async () => {
    const random = new Prng(1)
    for (let round = 0; round < 500; round++) {
      const bytes = Buffer.from(JSON.stringify(objects))
      bytes[1 + random.below(bytes.length - 1)] = Buffer.from('{}[]",\\ x\0')[random.below(10)]!
      let expected: unknown = null
      try {
        expected = JSON.parse(new TextDecoder('utf-8', { fatal: true }).decode(bytes))
      } catch {}
      const found = await split(bytes, 1 + random.below(20)).catch(error => {
        assert.ok(error instanceof RoundhouseError || error instanceof UnreadableText, String(error))
        return []
      })
      if (expected !== null)
        assert.deepEqual(
          found.slice(1).map(each => JSON.parse(each)),
          expected,
        )
    }
  })
})
