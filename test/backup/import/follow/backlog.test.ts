import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Backlog, type Entry } from '../../../../src/backup/import/follow/backlog.ts'

const ids = (entries: readonly Entry[]) => entries.map(({ id }) => id)
const syncAt = (startedMs: number) => ({ startedMs, position: `${startedMs}` })

describe('the backlog of an import', () => {
  it('holds a key once, in the order of its first change', () => {
    const backlog = new Backlog()
    for (const id of ['a', 'b', 'a', 'c', 'a']) backlog.addChanged(id)
    assert.deepEqual(ids(backlog.take('small', 2)), ['a', 'b'])
    assert.deepEqual(ids(backlog.take('small', 2)), ['c'])
  })

  it('knows which lane is further behind', () => {
    const backlog = new Backlog()
    const isOlder = ['a', 'large', 'b'].map((id, i) => {
      backlog.add({ id, wave: backlog.wave, isScanned: false }, id === 'large' ? 'large' : 'small')
      backlog.endWave(syncAt(i))
      return backlog.isSmallLaneOlder
    })
    backlog.take('small', 1)
    assert.deepEqual([...isOlder, backlog.isSmallLaneOlder], [false, true, true, false])
  })

  it('withholds a key that changes during its copy until that copy has ended', () => {
    const backlog = new Backlog()
    backlog.addChanged('a')
    const first = backlog.take('small', 9)
    for (const id of ['a', 'b']) backlog.addChanged(id)
    assert.deepEqual(ids(backlog.take('small', 9)), ['b'])
    backlog.release(first)
    assert.deepEqual(ids(backlog.take('small', 9)), ['a'])
  })

  it('completes a sync once the keys before it are copied, even while they keep changing', () => {
    const backlog = new Backlog()
    backlog.addChanged('a')
    backlog.endWave(syncAt(1))
    backlog.endWave(syncAt(2))
    const small = backlog.take('small', 9)
    backlog.add(small[0]!, 'large')
    backlog.release(small)
    const large = backlog.take('large', 1)
    backlog.addChanged('a')
    backlog.endWave(syncAt(3))
    assert.equal(backlog.complete, null)
    backlog.release(large)
    assert.deepEqual(backlog.complete, syncAt(2))
  })

  it('moves a key to the large lane although it has changed again', () => {
    const backlog = new Backlog()
    backlog.addChanged('a')
    const taken = backlog.take('small', 9)
    backlog.addChanged('a')
    backlog.add(taken[0]!, 'large')
    backlog.release(taken)
    assert.deepEqual([backlog.take('small', 9), ids(backlog.take('large', 9))], [[], ['a']])
  })

  it('counts a key toward an earlier scan that finds it already waiting', () => {
    const backlog = new Backlog()
    const { wave } = backlog
    backlog.addScan(0)
    backlog.endWave(syncAt(1))
    backlog.addChanged('a')
    backlog.add({ id: 'a', wave, isScanned: true }, 'small')
    backlog.endScan(backlog.takeScan()!)
    assert.equal(backlog.complete, null)
    backlog.release(backlog.take('small', 9))
    assert.deepEqual(backlog.complete, syncAt(1))
  })

  it('copies the keys in progress again when their database is scanned', () => {
    const backlog = new Backlog()
    for (const id of ['\0a', '\x01b']) backlog.addChanged(id)
    const taken = backlog.take('small', 9)
    backlog.addScan(0)
    backlog.takeScan()
    backlog.release(taken)
    assert.deepEqual(ids(backlog.take('small', 9)), ['\0a'])
  })

  it('rejects further keys when it is full', () => {
    const backlog = new Backlog(200)
    assert.deepEqual(
      ['a', 'b', 'c', 'a'].map(id => backlog.addChanged(id)),
      [true, true, false, true],
    )
    backlog.take('small', 1)
    assert.equal(backlog.addChanged('c'), true)
  })
})
