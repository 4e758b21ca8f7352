import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { systemClock } from '../../../src/base/lib/clock.ts'
import type { Call } from '../../../src/cluster/node/ports.ts'
import type { StreamDescription } from '../../../src/cluster/node/streams/ports.ts'
import { families, type Scrape } from '../../../src/wire/http/metrics/families.ts'
import { GroupLags, lagLimits } from '../../../src/wire/http/metrics/group-lag.ts'
import { targetOf } from '../../support/call-target.ts'

/** Group number `i` reads stream number `i` and has committed offset 1. Stream `i` ends at `i + state.end`. */
function cluster(groups: readonly string[]) {
  const state = { end: 1, unavailable: '' }
  const streams = groups.map((_, id) => ({ id, name: `s${id}` }) as StreamDescription['stream'])
  const list = (keys: readonly string[]) => {
    const items = keys.map(key => ({ key: Buffer.from(key), value: Buffer.from('1') }))
    return { reply: { kind: 'list', items } } as never
  }
  const execute = async ({ command, args }: Call) => {
    const group = Buffer.from(args[0] ?? []).toString()
    if (state.unavailable !== '' && [state.unavailable, ''].includes(group)) throw new Error('no leader')
    return list(command === 'GROUP.LIST' ? groups : [`${groups.indexOf(group)} 0`])
  }
  const describeStream = async (name: string) => {
    const stream = streams[Number(name.slice(1))]!
    const partitions = [{ partition: 0, start: 0, end: stream.id + state.end, error: null }]
    return { stream, partitions } as unknown as StreamDescription
  }
  const service = { ...targetOf(execute), streams: { list: () => streams, describe: describeStream } }
  return { state, lags: new GroupLags(service, systemClock) }
}

describe('the consumer lag metric', () => {
  it('covers every group and stream, the largest lag first', async () => {
    const groups = Array.from({ length: 300 }, (_, i) => `größe-${i}`)
    const { lags } = cluster(groups)
    await lags.refresh()
    assert.deepEqual(
      lags.read(),
      groups.map((group, i) => ({ stream: `s${i}`, group, records: i })).reverse(),
    )
  })

  it('updates the other groups while the shard of one is unavailable', async () => {
    const { lags, state } = cluster(['a', 'b'])
    assert.equal(lags.isComplete, false)
    await lags.refresh()
    assert.equal(lags.isComplete, true)
    Object.assign(state, { end: 11, unavailable: 'b' })
    await lags.refresh()
    assert.deepEqual(
      lags.read().map(({ group, records }) => `${group} ${records}`),
      ['a 10', 'b 1'],
    )
    assert.equal(lags.isComplete, false)
  })

  it('counts the series that it omits', () => {
    const lags = Array.from({ length: lagLimits.seriesMax + 3 }, (_, i) => ({
      stream: 's',
      group: `${i}`,
      records: 0,
    }))
    const scrape = { nodeId: 'n1', status: { meta: { leader: 'n1' } }, lags } as unknown as Scrape
    const read = (name: string) => families.find(each => each.name.endsWith(name))!.read(scrape)
    assert.equal((read('consumer_lag_records') as unknown[]).length, lagLimits.seriesMax)
    assert.equal(read('consumer_lag_omitted'), 3)
  })
})
