/** Fuzzes our decoders against the reference libraries. CODEC_ROUNDS sets the number of inputs per codec. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import { describe, it } from 'node:test'
import { Malformed } from '../../../src/base/lib/byte-reader.ts'
import {
  type Codec,
  codecNumbers,
  decompress,
  type Inspected,
  inspect,
} from '../../../src/base/lib/compression/codecs.ts'
import { xxh32 } from '../../../src/base/lib/compression/xxh32.ts'
import { crc32 } from '../../../src/base/lib/crc.ts'
import { runToEnd } from '../../../src/base/lib/pausable.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import { Mutator } from '../../fuzz/mutate.ts'
import { debianPython, missing } from '../../wire/kafka/programs.ts'

const rounds = Number(process.env.CODEC_ROUNDS ?? 3_000)
const bytesMax = 1 << 20
const skip = await missing(debianPython, '-c', 'import lz4, snappy, zstandard')

function reference(command: 'samples' | 'decode', input = ''): string[][] {
  const args = [join(import.meta.dirname, 'reference_codecs.py'), command]
  const output = execFileSync(debianPython, args, { input, encoding: 'latin1', maxBuffer: 1 << 28 })
  return output
    .trim()
    .split('\n')
    .map(line => line.split(' '))
}

function accepted(codec: Codec, input: Buffer): Inspected | null {
  try {
    return runToEnd(inspect(codec, input, bytesMax))
  } catch (error) {
    if (error instanceof Malformed) return null
    throw error
  }
}

/** Otherwise a changed header would fail at its checksum, and a shortened block at its size. */
function repairLz4(frame: Buffer, random: Prng): void {
  const at = ((frame[4] ?? 0) & 8) === 0 ? 6 : 14
  if (frame.length < at + 9) return
  frame[at] = xxh32(frame.subarray(4, at)) >> 8
  if (random.below(2) === 0) frame.fill(0, frame.length - 4).writeUInt32LE(frame.length - at - 9, at + 1)
}

describe('a compressed batch that a node accepts', { skip }, () => {
  for (const codec of Object.keys(codecNumbers) as Codec[])
    it(`is valid for the reference library of ${codec}, and has one meaning if it stays compressed`, () => {
      const samples = reference('samples').flatMap(([name, text]) =>
        name === codec ? Buffer.from(text!, 'base64') : [],
      )
      for (const sample of samples) assert.ok(accepted(codec, sample)?.portable, sample.toString('hex'))
      const [mutator, random] = [new Mutator(samples), new Prng(1)]
      const cases = Array.from({ length: rounds }, () => {
        const input = Buffer.from(mutator.next(random))
        if (codec === 'lz4') repairLz4(input, random)
        const found = accepted(codec, input)
        if (found === null) return []
        const sum = crc32(found.output)
        const kept = Buffer.from(found.portable ?? input)
        assert.equal(crc32(decompress(codec, kept, bytesMax)!), sum)
        // A batch without records is rejected later.
        return found.output.length === 0
          ? []
          : { input: kept, sum: String(sum), isPortable: found.portable !== null }
      }).flat()
      assert.ok(cases.length > rounds / 100, `only ${cases.length} inputs were accepted`)
      const outcomes = reference(
        'decode',
        cases.map(({ input }) => `${codec} ${input.toString('base64')}\n`).join(''),
      )
      const wrong = cases.flatMap(({ input, sum, isPortable }, i) => {
        const isRight = isPortable ? outcomes[i]!.every(each => each === sum) : outcomes[i]![0] !== '-'
        return isRight
          ? []
          : `${input.toString('hex')} (${isPortable ? 'stays' : 'is converted'}): ${outcomes[i]}`
      })
      assert.deepEqual(wrong.sort((a, b) => a.length - b.length).slice(0, 5), [])
    })
})
