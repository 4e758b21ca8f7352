import { WatchChange, WatchResponse } from '../../src/base/gen/roundhouse/v1/watch.ts'

/** Builds a watch response. `positions` holds the positions of shards 0, 1, … */
export function reported(
  $case: 'created' | 'progress' | 'compacted',
  ...positions: readonly number[]
): WatchResponse {
  return WatchResponse.fromPartial({
    news: {
      $case,
      value: { places: Object.fromEntries(positions.map((position, i) => [i, BigInt(position)])) },
    },
  })
}

/** Builds a response in which `a` changed and the shard is complete up to that index. */
export function changed(index: number, type: string): WatchResponse {
  const change = WatchChange.fromPartial({ index: BigInt(index), key: Buffer.from('a'), type })
  return WatchResponse.fromPartial({
    news: { $case: 'changes', value: { place: BigInt(index), changes: [change] } },
  })
}
