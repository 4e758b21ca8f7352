import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { CopiedKeys } from '../../../../src/backup/import/follow/copied-keys.ts'
import type { Ledger } from '../../../../src/backup/import/follow/ledger.ts'
import type { KeyPart } from '../../../../src/backup/restore/key-writer.ts'
import { memoryLedger } from './memory-ledger.ts'

const key = Buffer.from('key')
const hourMs = 3_600_000
const partOf = (
  expiresAtMs: number | null,
  type: KeyPart['type'] = 'string',
  ...words: string[]
): KeyPart => ({
  key,
  type,
  expiresAtMs,
  elements: words.map(word => Buffer.from(word)),
  bytes: 1,
  isFirst: true,
  isLast: true,
})

async function processOf(ledger: Ledger) {
  const copies = new CopiedKeys(ledger)
  await copies.load([0, 1], work => work())
  const start = (database = 0) => copies.start(database, [key])
  const write = async (part: KeyPart, isInterrupted = false) => {
    const batch = await start()
    await batch.record([part])
    if (!isInterrupted) await batch.end([], [])
  }
  return { start, write }
}

describe('the entry of a copied key', () => {
  const [soonMs, lateMs] = [Date.now() + hourMs, Date.now() + 3 * hourMs]
  const between = Date.now() + 2 * hourMs
  const cases: [string, [KeyPart, boolean?][], [now: boolean, later: boolean]][] = [
    ['a write', [[partOf(null)]], [true, true]],
    ['a write with an expiry', [[partOf(soonMs)]], [true, false]],
    ['an extended expiry', [[partOf(soonMs)], [partOf(lateMs)]], [true, true]],
    ['a removed expiry', [[partOf(soonMs)], [partOf(null)]], [true, true]],
    ['an interrupted first write', [[partOf(null), true]], [false, false]],
    ['its repetition', [[partOf(null), true], [partOf(null)]], [true, true]],
    ['an interrupted extension', [[partOf(soonMs)], [partOf(null), true]], [true, false]],
    ['an interrupted new expiry', [[partOf(null)], [partOf(soonMs), true]], [true, false]],
    ['a hash whose fields all expire', [[partOf(null, 'hash', 'a', '1', `${soonMs}`)]], [true, false]],
    [
      'a hash with a lasting field',
      [[partOf(null, 'hash', 'a', '1', `${soonMs}`, 'b', '1', '')]],
      [true, true],
    ],
  ]
  for (const [what, writes, expected] of cases)
    it(`says for how long the key exists after ${what}, also to the next process`, async () => {
      const ledger = memoryLedger()
      const first = await processOf(ledger)
      for (const write of writes) await first.write(...write)
      for (const { start } of [first, await processOf(ledger)]) {
        const { isRecorded, exists } = await start()
        assert.deepEqual([isRecorded(key), exists(key), exists(key, between)], [true, ...expected])
        assert.equal((await start(1)).isRecorded(key), false)
      }
    })

  it('never expires once a client has changed the key, and goes with its deletion at the source', async () => {
    const { start, write } = await processOf(memoryLedger())
    await write(partOf(soonMs))
    await (await start()).end([key], [])
    assert.equal((await start()).exists(key, between), true)
    await (await start()).end([key], [key])
    assert.equal((await start()).isRecorded(key), false)
  })

  it('is not read for a new key, and neither read nor written again for one without an expiry', async () => {
    const calls: string[] = []
    const { write } = await processOf(memoryLedger(call => calls.push(call)))
    for (let i = 0; i < 3; i++) await write(partOf(null))
    assert.deepEqual(calls, ['write batches', 'write 0', 'write batches'])
  })

  it('is written again after a call whose outcome is unknown', async () => {
    const calls: string[] = []
    const { write } = await processOf(
      memoryLedger(call => call === 'write 0' && calls.push(call) === 1 && assert.fail()),
    )
    await assert.rejects(write(partOf(null)))
    await write(partOf(null))
    assert.equal(calls.length, 2)
  })
})
