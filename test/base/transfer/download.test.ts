import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { RemoteError, RoundhouseError } from '../../../src/base/errors.ts'
import type { Bytes } from '../../../src/base/lib/bytes.ts'
import type { Clock } from '../../../src/base/lib/clock.ts'
import { crc32 } from '../../../src/base/lib/crc.ts'
import {
  attemptsMax,
  downloadPart,
  downloadStaged,
  type Source,
} from '../../../src/base/transfer/download.ts'

const data = Buffer.from('0123456789')
const part = { name: 'rows', bytes: data.length, crc: crc32(data) }
const chunkBytes = 4
const clock: Clock = {
  now: () => 0,
  wall: () => 0,
  after(_, wake) {
    setImmediate(wake)
    return () => {}
  },
}

/** Each way to download appends to `written`. */
const downloads: Record<string, (source: Source, written: number[]) => Promise<unknown>> = {
  async streamed(source, written) {
    if (!(await downloadPart(source, part, chunkBytes, async bytes => void written.push(...bytes))))
      throw new RoundhouseError('CORRUPT', { where: part.name, what: 'checksum mismatch' })
  },
  staged: (source, written) =>
    downloadStaged(source, {
      reuse: async () => 0,
      next() {
        const length = Math.min(chunkBytes, part.bytes - written.length)
        return length === 0 ? null : { part: part.name, position: written.length, length }
      },
      write: (_, __, bytes) => void written.push(...bytes),
      async verify() {
        if (crc32(Buffer.from(written)) === part.crc) return
        written.length = 0
        throw new RoundhouseError('CORRUPT', { where: part.name, what: 'checksum mismatch' })
      },
    }),
}

async function run(
  kind: string,
  change: (bytes: Bytes, read: number) => Bytes,
  more: Partial<Parameters<typeof downloadStaged>[0]> = { clock },
) {
  const written: number[] = []
  let reads = 0
  const read: Source['read'] = async ({ position, length }) =>
    change(data.subarray(position, position + length), ++reads)
  const code = await downloads[kind]!({ description: 'of a test', read, ...more }, written).then(
    () => null,
    (error: RoundhouseError) => error.code,
  )
  return { code, reads, text: Buffer.from(written).toString() }
}

const fail = (code: 'NO_SUCH_TRANSFER' | 'SHUTTING_DOWN'): never => {
  throw new RemoteError(code, 'the read failed')
}

for (const kind of Object.keys(downloads))
  describe(`a ${kind} download`, () => {
    it('retries each chunk that fails or is short', async () => {
      const flaky = (bytes: Bytes, read: number) =>
        read % 3 === 1 ? fail('SHUTTING_DOWN') : bytes.subarray(read % 3)
      assert.deepEqual(await run(kind, flaky), { code: null, reads: 9, text: '0123456789' })
    })

    it('ends after a limited number of attempts, and at once if the sender lacks the transfer', async () => {
      assert.deepEqual(await run(kind, () => new Uint8Array(0)), {
        code: 'CORRUPT',
        reads: attemptsMax,
        text: '',
      })
      assert.deepEqual(await run(kind, () => fail('NO_SUCH_TRANSFER')), {
        code: 'NO_SUCH_TRANSFER',
        reads: 1,
        text: '',
      })
      assert.equal((await run(kind, () => fail('SHUTTING_DOWN'), {})).reads, 1)
    })

    it('fails if the bytes differ from the checksum', async () => {
      assert.equal((await run(kind, bytes => bytes.map(byte => byte ^ 1))).code, 'CORRUPT')
    })

    it('does not write a chunk that arrives when it is no longer wanted', async () => {
      let isWanted = true
      const cancel = (bytes: Bytes) => {
        isWanted = false
        return bytes
      }
      const checkWanted = () => isWanted || fail('SHUTTING_DOWN')
      assert.deepEqual(await run(kind, cancel, { clock, checkWanted }), {
        code: 'SHUTTING_DOWN',
        reads: 1,
        text: '',
      })
    })
  })

it('a staged part that fails its checksum is fetched once more', async () => {
  const once = (bytes: Bytes, read: number) => (read === 2 ? bytes.map(() => 0) : bytes)
  assert.deepEqual(await run('staged', once), { code: null, reads: 6, text: '0123456789' })
})

it('a staged part is fetched in smaller chunks if the source limits their size', async () => {
  const outcome = await run('staged', bytes => bytes, { chunkBytesMax: () => 3 })
  assert.deepEqual(outcome, { code: null, reads: 4, text: '0123456789' })
})
