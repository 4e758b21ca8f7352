export const evictionLimits = {
  /** What one increment of the search for victims reads. */
  scannedRowsMax: 1_024,
  scannedBytesMax: 1024 * 1024,
  victimsPerEntryMax: 128,
  /** The entries of one node for one database that are not applied yet. */
  evictionsInFlightMax: 8,
  countsInFlightMax: 2,
  countedRowsMax: 1_024,
  /** The times of use from which a hand computes its next horizon. */
  samplesMax: 512,
  slotsPerKey: 8,
  slotsMin: 256,
  /** The recency tables of a node, unless its memory plan has another limit. */
  recencyBytesMax: 64 * 1024 * 1024,
  /** The uses that wait for one peer. Further ones are not reported. */
  unsentUsesMax: 32_768,
  /** A shard may always have this much in flight, however small the limit is. */
  windowBytesMin: 4_096,
}
