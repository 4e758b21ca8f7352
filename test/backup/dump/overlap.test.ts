import assert from 'node:assert/strict'
import { it } from 'node:test'
import { setImmediate as turn } from 'node:timers/promises'
import { overlappingUploads } from '../../../src/backup/dump/overlap.ts'
import { deferred } from '../../../src/base/lib/deferred.ts'

const items = Array.from({ length: 64 }, (_, i) => i)

it('uploads of a backup overlap as far as their memory allows', async () => {
  for (const [fileBytes, expected] of [
    [null, 4],
    [100, 36],
    [2 ** 30, 7],
  ] as const) {
    const uploaded = deferred<void>()
    let started = 0
    const all = overlappingUploads(items, 4, async (_, onUploading) => {
      started++
      if (fileBytes !== null) onUploading(fileBytes)
      await uploaded.promise
    })
    await turn()
    assert.equal(started, expected)
    uploaded.resolve()
    await all
    assert.equal(started, items.length)
  }
})

it('an upload that fails in the background stops a backup, once the others have ended', async () => {
  let [started, ended] = [0, 0]
  const all = overlappingUploads(items, 1, async (item, onUploading) => {
    started++
    await turn()
    onUploading(1)
    for (let turns = 0; turns < 3; turns++) await turn()
    ended++
    if (item === 0) throw new Error('the upload has failed')
  })
  await assert.rejects(all, /the upload has failed/)
  assert.ok(started > 1 && started < 8)
  assert.equal(ended, started)
})
