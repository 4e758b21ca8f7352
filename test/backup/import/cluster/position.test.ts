import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { isContinued, parsePosition, positionText } from '../../../../src/backup/import/cluster/position.ts'

describe('a position in a cluster', () => {
  const takenMs = Date.now() - 60_000
  const continues = (earlier: string, now: string, ...uptimesS: number[]) =>
    isContinued(parsePosition(now)!, parsePosition(earlier)!, async function* () {
      for (const seconds of uptimesS) yield seconds * 1_000
    })

  it('has a text form, which can be that of release 0.8.0', () => {
    for (const text of ['0:5,1:7', '0:5,1:7@1700000000000/2'])
      assert.equal(positionText(parsePosition(text)!), text)
    for (const text of ['', '0:5@', '@1/0']) assert.equal(parsePosition(text), null)
  })

  it('is continued by the children of a doubling, and not by their parents', async () => {
    assert.equal(await continues('0:5,1:90', '0:5,1:7,2:90,3:91'), true)
    assert.equal(await continues('0:5,1:90', '0:5,1:7,2:90,3:89'), false)
    assert.equal(await continues('0:5,1:5', '0:9'), false)
  })

  it('is continued while any node has kept running', async () => {
    assert.equal(await continues(`0:5@${takenMs}/0`, '0:9', 1, 3_600), true)
    assert.equal(await continues(`0:5@${takenMs}/0`, '0:9', 1, 30), false)
    assert.equal(await continues('0:5', '0:9', 1), true)
  })

  it('is not continued after a loss of entries, or a step of the clock', async () => {
    assert.equal(await continues('0:5,1:7', '0:9,1:6', 3_600), false)
    assert.equal(await continues(`0:5@${takenMs}/0`, '0:9@1/1', 3_600), false)
    assert.equal(await continues(`0:5@${takenMs + 3_600_000}/0`, '0:9', 1), false)
  })
})
