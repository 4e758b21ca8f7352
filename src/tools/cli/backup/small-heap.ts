import { getHeapSpaceStatistics, setFlagsFromString } from 'node:v8'

const youngBytesMax = 32 * 1024 * 1024

/**
 * Trades some speed for memory, because the executable's V8 settings suit a node (main.ts). The caller must repeat it: V8 reads
 * the young generation's maximum size only at startup, but its growth factor each time.
 */
export function keepHeapSmall(): void {
  const young = getHeapSpaceStatistics().find(({ space_name: name }) => name === 'new_space')
  setFlagsFromString(`--semi-space-growth-factor=${(young?.space_size ?? 0) < youngBytesMax / 2 ? 2 : 1}`)
  setFlagsFromString('--heap-growing-percent=50')
}
