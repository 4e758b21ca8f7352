import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { isContinued, parsePosition, positionText } from '../../../../src/backup/import/cluster/position.ts'

describe('a position in a cluster', () => {
  const takenMs = Date.now() - 60_000
  const at = (text: string) => parsePosition(text.includes('@') ? text : `${text}@${takenMs}/0`)!
  const continues = (earlier: string, now: string, ...uptimesS: number[]) =>
    isContinued(at(now), at(earlier), async function* () {
      for (const seconds of uptimesS) yield seconds * 1_000
    })

  it('has a text form, and a cursor alone proves nothing', () => {
    const text = '0:5,1:7@1700000000000/2'
    assert.equal(positionText(parsePosition(text)!), text)
    for (const text of ['', '0:5', '0:5@', '@1/0']) assert.equal(parsePosition(text), null)
  })

  it('is continued by the children of a doubling, and not by their parents', async () => {
    assert.equal(await continues('0:5,1:90', '0:5,1:7,2:90,3:91', 3_600), true)
    assert.equal(await continues('0:5,1:90', '0:5,1:7,2:90,3:89', 3_600), false)
    assert.equal(await continues('0:5,1:5', '0:9', 3_600), false)
  })

  it('is continued while any node has kept running', async () => {
    assert.equal(await continues(`0:5@${takenMs}/0`, '0:9', 1, 3_600), true)
    assert.equal(await continues(`0:5@${takenMs}/0`, '0:9', 1, 30), false)
  })

  it('is not continued after a loss of entries, or a step of the clock', async () => {
    assert.equal(await continues('0:5,1:7', '0:9,1:6', 3_600), false)
    assert.equal(await continues(`0:5@${takenMs}/0`, '0:9@1/1', 3_600), false)
    assert.equal(await continues(`0:5@${takenMs + 3_600_000}/0`, '0:9', 1), false)
  })
})
