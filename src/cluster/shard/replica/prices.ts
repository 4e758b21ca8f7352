/**
 * What work costs the main thread, in microseconds. A node's load (node/control/load-meter.ts) and the time of a call in `top`
 * (node/top) are both sums of these prices, plus the time in script threads. Unlike a clock, prices include no wait, and do not
 * blame a call for a garbage collection. The benchmark suite `load-estimate` compares the load with CPU time.
 */
export const prices = {
  entry: 40,
  entryByte: 0.001,
  row: 8,
  sentEntry: 50,
  sentByte: 0.003,
  write: 35,
  read: 18,
  readArgument: 2,
  readItem: 0.3,
  readByte: 0.001,
  /** What a command visits without naming or returning it. */
  visitedRow: 2,
  visitedByte: 0.0005,
  step: 0.01,
  forward: 60,
  /** What a write across shards adds to the steps that its caller waits for: splitting, locking, and finishing each piece later. */
  piece: 80,
  pieceCommand: 30,
  pieceKey: 20,
  /** A published message for one subscriber. */
  delivery: 0.3,
  deliveredByte: 0.001,
  /** The write that carries a batch of messages to one subscriber. */
  subscriberWrite: 15,
  patternStep: 0.01,
} as const

export const applyingUs = (entries: number, bytes: number, rows: number): number =>
  entries * prices.entry + bytes * prices.entryByte + rows * prices.row

export const sendingUs = (entries: number, bytes: number): number =>
  entries * prices.sentEntry + bytes * prices.sentByte

export const replyingUs = (argumentCount: number, items: number, bytes: number): number =>
  argumentCount * prices.readArgument + items * prices.readItem + bytes * prices.readByte
